"""A locale-independent implementation of `datetime.strptime`.

Python's function takes the names of days and months from the host's locale. Here they are always English, as in the C locale
and in the sandbox's `strftime`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from datetime import datetime, timedelta, timezone
from functools import lru_cache
from typing import Any, Final

from cluster.documents.meter import METER, charge
from cluster.documents.sandbox.datetimes import DAYS, MONTHS

_FORMAT_CHARACTERS_MAX: Final = 256
_FORMATS_KEPT_MAX: Final = 256
_FORMAT_STEPS: Final = 4_000
"""The steps charged for compiling a format, once per command."""
_TEXT_STEPS: Final = 32


def _number_parser(names: Sequence[str]) -> Callable[[str], int]:
    numbers = {name.lower(): number for number, name in enumerate(names, 1)}
    return lambda name: numbers[name.lower()]


def _zone(text: str) -> timezone:
    digits, _, fraction = text[1:].replace(":", "").partition(".")
    hours, minutes, seconds = (int(digits[start : start + 2] or 0) for start in (0, 2, 4))
    offset = timedelta(hours=hours, minutes=minutes, seconds=seconds, microseconds=int(fraction.ljust(6, "0")))
    return timezone(-offset if text[0] == "-" else offset)


_SHORT_DAYS: Final = [name[:3] for name in DAYS]
_SHORT_MONTHS: Final = [name[:3] for name in MONTHS]
_DIRECTIVES: Final[dict[str, tuple[str, str, Callable[[str], Any]]]] = {
    "a": ("day of the week", "|".join(_SHORT_DAYS), str),
    "A": ("day of the week", "|".join(DAYS), str),
    "d": ("day", "3[01]|[12][0-9]|0[1-9]|[1-9]| [1-9]", int),
    "b": ("month", "|".join(_SHORT_MONTHS), _number_parser(_SHORT_MONTHS)),
    "B": ("month", "|".join(MONTHS), _number_parser(MONTHS)),
    "m": ("month", "1[0-2]|0[1-9]|[1-9]", int),
    "y": ("year", "[0-9]{2}", lambda year: int(year) + (2000 if int(year) < 69 else 1900)),
    "Y": ("year", "[0-9]{4}", int),
    "H": ("hour", "2[0-3]|[01][0-9]|[0-9]", int),
    "I": ("hour", "1[0-2]|0[1-9]|[1-9]", lambda hour: int(hour) % 12),
    "p": ("half of the day", "AM|PM", str.upper),
    "M": ("minute", "[0-5][0-9]|[0-9]", int),
    "S": ("second", "6[01]|[0-5][0-9]|[0-9]", int),
    "f": ("microsecond", "[0-9]{1,6}", lambda digits: int(digits.ljust(6, "0"))),
    "z": (
        "tzinfo",
        r"[+-][0-9]{2}(?:[0-5][0-9](?:[0-5][0-9](?:\.[0-9]{1,6})?)?|:[0-5][0-9](?::[0-5][0-9](?:\.[0-9]{1,6})?)?)|(?-i:Z)",
        _zone,
    ),
}
"""The supported directives, each with its datetime component, its pattern and its converter."""


def unread(template: str) -> str:
    """Return the first unsupported or repeated directive in a format, or "" if there is none."""
    seen = set()
    for directive in re.findall("%(.?)", template, re.DOTALL):
        if directive != "%" and (directive not in _DIRECTIVES or directive in seen):
            return f"%{directive}"
        seen.add(directive)
    return ""


def strptime(date_string: str, format: str, /) -> datetime:
    """datetime.strptime(date_string, format)."""
    kept = METER.kept.get((id(strptime), format))
    if kept is None:
        charge(_FORMAT_STEPS + len(format))
        kept = METER.kept[id(strptime), format] = (strptime, _pattern(format))

    charge(_TEXT_STEPS + len(date_string) // 8)
    found = kept[1].match(date_string)
    if found is None:
        raise ValueError(f"time data {date_string!r} does not match format {format!r}")
    if found.end() != len(date_string):
        raise ValueError(f"unconverted data remains: {date_string[found.end() :]}")

    parts: dict[str, Any] = {"year": 1900, "month": 1, "day": 1}
    written = found.groupdict()
    for directive, text in written.items():
        part, _, meaning = _DIRECTIVES[directive]
        parts[part] = meaning(text)

    parts.pop("day of the week", None)
    if parts.pop("half of the day", "AM") == "PM" and "I" in written:
        parts["hour"] += 12
    return datetime(**parts)


@lru_cache(_FORMATS_KEPT_MAX)
def _pattern(template: str) -> re.Pattern[str]:
    """Compile a format. An invalid format raises TypeError, so that handlers do not mistake it for an invalid date."""
    if len(template) > _FORMAT_CHARACTERS_MAX:
        raise TypeError(f"a date format can have at most {_FORMAT_CHARACTERS_MAX} characters")
    found = unread(template)
    if found:
        raise TypeError(f"the strptime directive {found} is repeated, or is not supported in a document")
    parts = []
    for part in re.findall(r"%.|\s+|[^%\s]+", template):
        if part[0] == "%" and part != "%%":
            parts.append(f"(?P<{part[1]}>(?a:{_DIRECTIVES[part[1]][1]}))")  # ASCII only, or a long s (U+017F) would match an s
        else:
            parts.append(r"\s+" if part.isspace() else re.escape(part.replace("%%", "%")))
    return re.compile("".join(parts), re.IGNORECASE)
