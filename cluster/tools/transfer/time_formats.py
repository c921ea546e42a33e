"""Reads dates, times and durations as databases, spreadsheets and programming languages write them.

A value is cut into its time of day, its zone and its date, and each must be read in full. Only the date reaches dateutil, which
would drop or invert an offset, ignore a weekday, and invent what is missing.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from functools import lru_cache
from typing import Final, NamedTuple

from cluster.tools.transfer.conventions import Conventions
from cluster.tools.transfer.number_formats import PLAIN_NUMBER

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECONDS: Final = {"s": 1_000_000, "ms": 1_000}
_CLEARLY_MILLISECONDS: Final = (3 * 10**11, 10**13)
"""The years 1979 to 2286. Other numbers could be seconds, or digits such as 203001311200."""
_ISO_8601: Final = re.compile(
    r"\d{4}-\d\d-\d\d(?:[T ](?!24)\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d(?::[0-5]\d)?)?)?", re.ASCII
)
"""The most common form. `fromisoformat` reads it fast, but overlooks parts of other text, such as PM after a fraction."""
_DIGITS_OF_DATE: Final = re.compile(r"(19|20)\d{6}", re.ASCII)
_NUMERIC: Final = re.compile(r"(\d{4}|\d\d?)([-/.])(\d\d?)\2(\d{4}|\d\d?)", re.ASCII)
_NAMED_WITH_SHORT_YEAR: Final = re.compile(r"(\d\d?[-/ ][A-Z]+[-/ ]|[A-Z]+ \d\d?, )(\d\d)", re.ASCII)
_MONTH: Final = re.compile("JAN|FEB|MAR|APR|MAY|JUN|JUL|AUG|SEP|OCT|NOV|DEC")
_WEEKDAYS: Final = ("MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN")
_WEEKDAY: Final = re.compile("|".join(_WEEKDAYS))
_CLOCK: Final = re.compile(
    r"""(?:(?<=\d)T|[ ,]|^)(\d\d?)
    (?:[:H](\d\d?)(?::(\d\d?)(?:[.,](\d+))?)?(?![\d:]|\.\d)|(?=[ ]?[AP]\.?M\b))
    (?:[ ]?([AP])(?:\.?[ ]?M)?\b)?\.?""",
    re.ASCII | re.VERBOSE,
)
"""The hour, minute, second, fraction and half of the day."""
_OFFSET: Final = r"[+-](?:\d\d?(?::[0-5]\d){0,2}|\d\d(?:[0-5]\d){1,2})(?![\d:])"
_ABBREVIATION: Final = rf"(?!{_MONTH.pattern}|{_WEEKDAY.pattern}|BCE)[A-Z]{{3,5}}\b"
_ZONE: Final = re.compile(
    rf"""(?:^|[ ])(?:
        (?:(?P<before>{_ABBREVIATION})[ ]?)?(?P<offset>{_OFFSET}|Z\b)
        (?:
            [ ](?P<after>{_ABBREVIATION}|{_OFFSET})(?:[ ]M=[+-]\d+\.\d+)?  # Go, with its monotonic clock
            |[ ]?\(.+\)$  # JavaScript and email
            |\[[\w/:+-]+\]$  # Java
        )?
        |(?P<alone>{_ABBREVIATION})
    )""",
    re.ASCII | re.VERBOSE,
)
"""An offset and the names that describe it, or an abbreviation alone."""
_UTC_NAMES: Final = ("UTC", "GMT")
_DURATION: Final = re.compile(r"(?:([+-]?\d+) days?,? ?)?(?:([+-]?)(\d+):([0-5]\d):([0-5]\d(?:\.\d+)?))?", re.ASCII)

RawTime = str | int | Decimal | datetime
"""A date or time in a file. Numbers are Unix time."""


class _Written(NamedTuple):
    """What a value states. If it has no offset, `moment` is naive, and the zone may have an abbreviation."""

    moment: datetime
    abbreviation: str = ""


def unix_time(amount: int | Decimal, unit: str) -> datetime:
    """Convert Unix time in seconds (`s`) or milliseconds (`ms`). Raises ValueError."""
    if -(10**15) < amount < 10**15:
        with suppress(OverflowError):
            return _EPOCH + timedelta(microseconds=int(amount * _MICROSECONDS[unit]))
    raise ValueError(f"the Unix time {amount} is outside the years 1 to 9999")


def instant(value: RawTime, conventions: Conventions, sample: str) -> datetime:
    """Read a point in time, and return it in UTC. Raises ValueError or OverflowError."""
    moment, abbreviation = _as_written(value, conventions, sample)
    if abbreviation:
        return _by_abbreviation(moment, abbreviation, conventions.zone)
    if moment.tzinfo is None:
        if conventions.zone is None:
            raise ValueError("the time has no time zone; name it, as in --zone UTC or --zone Europe/Berlin")
        moment = moment.replace(tzinfo=conventions.zone)
        if skipped := moment.astimezone(UTC) - moment.replace(fold=1).astimezone(UTC):
            what = "does not exist" if skipped > timedelta(0) else "occurs twice"
            raise ValueError(f"{value} {what} in {conventions.zone}, because the clocks change; add its UTC offset")
    return moment.astimezone(UTC)


def _by_abbreviation(local: datetime, abbreviation: str, zone: tzinfo | None) -> datetime:
    """Return the only instant at which the zone shows this time and abbreviation. IST alone is India, Ireland or Israel."""
    if zone is None:
        raise ValueError(f"the time zone {abbreviation} is ambiguous; name it, as in --zone Europe/Berlin")
    candidates = {local.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1)}
    wanted = f"{local.isoformat()} {abbreviation}"
    found = []
    for candidate in candidates:
        shown = candidate.astimezone(zone)
        if f"{shown.replace(tzinfo=None).isoformat()} {shown.tzname()}".upper() == wanted:
            found.append(candidate)
    if len(found) != 1:
        raise ValueError(f"{local} {abbreviation} is not one instant in {zone}; use another --zone, or add the UTC offset")
    return found[0]


def day(value: RawTime, conventions: Conventions, sample: str) -> date:
    """Read a date, which may be written as midnight. Raises ValueError or OverflowError."""
    moment = _as_written(value, conventions, sample).moment
    if moment.time() != time() and moment.tzinfo and conventions.zone:
        moment = moment.astimezone(conventions.zone)
    if moment.time() != time():
        raise ValueError(f"expected a date, but {value} has a time of day")
    return moment.date()


def duration(text: str) -> timedelta | None:
    """Read `1 day 02:00:00`, as PostgreSQL, pandas and Python write it. Returns None for other text. Raises OverflowError."""
    if not text or (match := _DURATION.fullmatch(text)) is None:
        return None
    days, sign, hours, minutes, seconds = match.groups("0")
    clock = timedelta(hours=int(hours), minutes=int(minutes), microseconds=int(Decimal(seconds) * 1_000_000))
    return timedelta(days=int(days)) + (-clock if sign == "-" else clock)


def _as_written(value: RawTime, conventions: Conventions, sample: str) -> _Written:
    if isinstance(value, datetime):
        return _Written(value)
    if not isinstance(value, str):
        return _Written(_unix(value, conventions.unix_time))
    if _ISO_8601.fullmatch(value):
        with suppress(ValueError):
            return _Written(datetime.fromisoformat(value))

    text = " ".join(value.upper().split())
    if PLAIN_NUMBER.fullmatch(text):
        if _DIGITS_OF_DATE.fullmatch(text) and not conventions.unix_time:
            return _Written(datetime.fromisoformat(text))
        return _Written(_unix(Decimal(text), conventions.unix_time))

    clock: time | None = time()
    offset = None
    abbreviation = ""
    if match := _CLOCK.search(text):
        clock = _time_of_day(*match.groups(""))
        offset, abbreviation, rest = _cut_zone(text[match.end() :])
        text = f"{text[: match.start()]} {rest}".strip(" ,")
    if clock is None or (written := _date(text, conventions, sample)) is None:
        raise ValueError(f"expected a valid date or time such as 2030-01-31 or 2030-01-31 12:00+01:00, got {value[:80]!r}")
    return _Written(datetime.combine(written, clock, offset), abbreviation)


def _time_of_day(hour: str, minute: str, second: str, fraction: str, half: str) -> time | None:
    """Return the time that the groups of `_CLOCK` state, or None if there is no such time."""
    hours = int(hour)
    if half:
        if hours > 12:
            return None
        hours %= 12
        if half == "P":
            hours += 12
    try:
        return time(hours, int(minute or 0), int(second or 0), int(fraction[:6].ljust(6, "0")))
    except ValueError:
        return None


@lru_cache(maxsize=1024)
def _cut_zone(text: str) -> tuple[timezone | None, str, str]:
    """Split the text after a time of day into an offset, an abbreviation that has none, and the rest. Raises ValueError."""
    match = _ZONE.search(text)
    if match is None:
        return None, "", text
    rest = f"{text[: match.start()]} {text[match.end() :]}"
    if match["alone"] in _UTC_NAMES:
        return UTC, "", rest
    if match["alone"]:
        return None, match["alone"], rest

    offset = _offset(match["offset"])
    if match["before"] not in (None, *_UTC_NAMES) and not re.match(r".\d\d:?\d\d", match["offset"]):
        raise ValueError(f"the sign in {match[0].strip()} is ambiguous, because POSIX inverts it; write it as in -05:00")
    after = "+00" if match["after"] in _UTC_NAMES else match["after"]
    if after and not after.isalpha() and _offset(after) != offset:
        raise ValueError(f"the offsets {match['offset']} and {match['after']} contradict each other")
    return offset, "", rest


def _offset(text: str) -> timezone:
    """Read Z or a match of `_OFFSET`. Raises ValueError."""
    hours, minutes, seconds, *_ = map(int, [*re.findall(r"\d\d?", text), 0, 0, 0])
    if hours > 23:
        raise ValueError(f"{text} is not a valid UTC offset")
    span = timedelta(hours=hours, minutes=minutes, seconds=seconds)
    return timezone(-span if text.startswith("-") else span)


def _date(text: str, conventions: Conventions, sample: str) -> date | None:
    """Read a date without a time. Returns None for other text. Raises ValueError for an ambiguous date."""
    order = conventions.date_order
    if match := _NUMERIC.fullmatch(text):
        first, _, second, last = match.groups()
        if len(first) == 4:
            return _valid_date(first, second, last)
        readings = _readings(first, second, last, conventions)
        return order.choose(readings, sample) if readings else None
    if order.given != "ymd" and (match := _NAMED_WITH_SHORT_YEAR.fullmatch(text)):
        text = match[1] + _full_year(match[2], conventions.years_from)
    return _named_date(text)


def _valid_date(year: str, month: str, day: str) -> date | None:
    try:
        return date(int(year), int(month), int(day)) if len(day) <= 2 else None
    except ValueError:
        return None


def _readings(first: str, second: str, last: str, conventions: Conventions) -> dict[str, date]:
    """Return the valid readings of a date of three numbers, by date order. Raises ValueError for an unknown century."""
    orders = {"dmy": (last, second, first), "mdy": (last, first, second), "ymd": (first, second, last)}
    readings = {}
    for name, (year, month, day) in orders.items():
        is_possible = conventions.date_order.given in ("", name) and len(year) > 1 and len(day) <= 2
        if is_possible and (reading := _valid_date(_full_year(year, conventions.years_from), month, day)):
            readings[name] = reading
    return readings


def _full_year(year: str, years_from: int | None) -> str:
    if len(year) == 4:
        return year
    if years_from is None:
        raise ValueError(f"the century of the year {year} is ambiguous; name the earliest year, as in --years-from 1950")
    return str(years_from + (int(year) - years_from) % 100)


def _unix(amount: int | Decimal, unit: str) -> datetime:
    lowest, highest = _CLEARLY_MILLISECONDS
    if not unit and not lowest <= amount < highest:
        raise ValueError("the unit is ambiguous; use --unix-time s or ms, or format a spreadsheet's column as dates")
    return unix_time(amount, unit or "ms")


@lru_cache(maxsize=1024)
def _named_date(text: str) -> date | None:
    """Read a date that names its month. Returns None for other text. Raises ValueError for a wrong weekday."""
    numbers = sorted(re.findall(r"\d+", text), key=len)
    if not _MONTH.search(text) or len(numbers) != 2 or len(numbers[1]) != 4:
        return None
    from dateutil import parser  # slow to import

    try:
        parsed = parser.parse(text, default=datetime.min, ignoretz=True)
    except ValueError:
        return None
    if parsed.time() != time() or [parsed.day, parsed.year] != list(map(int, numbers)):
        return None
    if set(_WEEKDAY.findall(text)) - {_WEEKDAYS[parsed.weekday()]}:
        raise ValueError(f"the weekday contradicts the date: {parsed.date()} is a {parsed:%A}")
    return parsed.date()
