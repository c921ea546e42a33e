"""Generators of well-formed and slightly malformed input strings for parsers and formatters."""

from random import Random

_DATES = ["2023-02-03", "20230203", "2023-W05-5", "2023W055", "2023-W05", "2020W53", "2021-W53-1", "9999-12-31", "0001-01-01"]
_DATES += [
    "0000-01-01",
    "2023-02-30",
    "2023-13-01",
    "2023-034",
    "2023-02",
    "9999-W52-7",
    "0000-W01-1",
    "2023-W00-1",
    "2023-W01-8",
]
_CLOCKS = [
    "12",
    "12:30",
    "1230",
    "12:30:15",
    "123015",
    "00:00",
    "00:00:00",
    "24",
    "24:00",
    "24:00:00",
    "23:59:60",
    "12:60",
    "99:99",
]
_FRACTIONS = ["", "", "", ".", ".0", ".5", ",5", ".123456", ".1234567", ".000000001", ":5", "5", ".123456x"]
_SPEC_PARTS = [
    ["", "", "<", ">", "=", "^", "*^", "0=", "0<", "é>", "\0<", "\n>", "z>", "\ud800<"],
    ["", "", "+", "-", " "],
    ["", "", "", "z"],
    ["", "", "", "#"],
    ["", "", "0"],
    ["", "", "1", "12", "007", "٣", "\U0001e4f3"],
    ["", "", ",", "_"],
    ["", "", ".0", ".3", ".20", ".03", ".", ".3_", ".,", ".٣"],
    ["", "", *"bcdeEfFgGnosxX%"],
]


def near_miss(text: str, alphabet: str, random: Random) -> str:
    """The text itself, or with up to two characters inserted, replaced or removed."""
    for _ in range(random.choice([0, 0, 1, 1, 2])):
        at = random.randrange(len(text) + 1)
        text = text[:at] + random.choice(["", random.choice(alphabet)]) + text[at + random.randrange(2) :]
    return text


def _time(random: Random) -> str:
    offset = random.choice("+-") + random.choice(_CLOCKS[:7] * 2 + _CLOCKS) + random.choice(_FRACTIONS)
    return random.choice(_CLOCKS) + random.choice(_FRACTIONS) + random.choice(["", "Z", offset, offset])


def iso_text(random: Random) -> str:
    """A date, a time or both, in the notations of ISO 8601."""
    day, clock = random.choice(_DATES), _time(random)
    text = random.choice([day, clock, f"T{clock}", *(day + between + clock for between in "TTT -1é\ud800")])
    return near_miss(text, "0123456789-:.,+TWZz \0é٣\ud800", random)


def format_spec(random: Random) -> str:
    """A specification in Python's format mini-language."""
    return "".join(random.choice(part) for part in _SPEC_PARTS)


def percent_template(random: Random) -> str:
    """A template for the operator `%`."""
    parts = (["%"], ["", "-", "#", "0", " ", "+0"], ["", "9", "٣", "\U0001e4f3"], ["", ".0", ".3"], "diouxXeEfFgGcrsa%")
    return "".join(random.choice(part) for part in parts)


def number_text(random: Random) -> str:
    """A number, as `int`, `float`, `Decimal`, `fromhex` or `UUID` may read it."""
    texts = [
        "12",
        "-1_000",
        " 0x1F ",
        "0b1",
        "00",
        "1.5e-3",
        ".5",
        "1e9999",
        "inf",
        "-NaN",
        "sNaN12",
        "0x1.8p1",
        "0a f9",
        "0x.8p-1074",
    ]
    texts += ["{12345678-1234-5678-1234-567812345678}", "urn:uuid:12345678123456781234567812345678", "1e9999999999999999999"]
    return near_miss(random.choice(texts), "019afx_.+-e \t\0\x1c\u2003٣\U0001e4f3\U00010d40", random)


def prose(random: Random) -> str:
    """Words, white space, quotes and separators, for `textwrap`, `csv` and the methods of `str`."""
    parts = [
        "a",
        "word",
        "hyphen-ated",
        "--",
        " ",
        "  ",
        "\t",
        "\n",
        "\r\n",
        "\r",
        "\x0c",
        ",",
        '"',
        '""',
        "\\",
        ". ",
        "É",
        "\0",
        ";",
    ]
    return "".join(random.choices(parts, k=random.randrange(12)))
