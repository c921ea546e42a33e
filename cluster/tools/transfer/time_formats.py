"""Reads dates, times and durations as databases and spreadsheets write them."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import lru_cache
from typing import Final

from cluster.tools.transfer.conventions import Conventions
from cluster.tools.transfer.number_formats import PLAIN_NUMBER

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECONDS: Final = {"s": 1_000_000, "ms": 1_000}
_CLEARLY_MILLISECONDS: Final = (3 * 10**11, 10**13)
"""The years 1979 to 2286. Other numbers could be seconds, or digits such as 203001311200."""
_CLOCK: Final = r"((?:T|,?\s+)\d\d?:\d.*)?"
_NUMERIC: Final = re.compile(r"(\d{4}|\d\d?)([-/.])(\d\d?)\2(\d{4}|\d\d?)" + _CLOCK, re.ASCII)
_NAMED_WITH_SHORT_YEAR: Final = re.compile(r"(\d\d?[-/ ][A-Z]+[-/ ]|[A-Z]+ \d\d?, )(\d\d)" + _CLOCK, re.ASCII)
_MONTH_NAME: Final = re.compile("JAN|FEB|MAR|APR|MAY|JUN|JUL|AUG|SEP|OCT|NOV|DEC")
_UTC_BEFORE_OFFSET: Final = re.compile(r"(UTC|GMT)(?=[+-])")
_DURATION: Final = re.compile(r"(?:([+-]?\d+) days?,? ?)?(?:([+-]?)(\d+):([0-5]\d):([0-5]\d(?:\.\d+)?))?", re.ASCII)

RawTime = str | int | Decimal | datetime
"""A date or time in a file. Numbers are Unix time."""


def unix_time(amount: int | Decimal, unit: str) -> datetime:
    """Convert Unix time in seconds (`s`) or milliseconds (`ms`). Raises ValueError."""
    if -(10**15) < amount < 10**15:
        with suppress(OverflowError):
            return _EPOCH + timedelta(microseconds=int(amount * _MICROSECONDS[unit]))
    raise ValueError(f"the Unix time {amount} is outside the years 1 to 9999")


def instant(value: RawTime, conventions: Conventions, sample: str) -> datetime:
    """Read a point in time, and return it in UTC. Raises ValueError or OverflowError."""
    moment = _as_written(value, conventions, sample)
    if moment.tzinfo is None:
        if conventions.zone is None:
            raise ValueError("the time has no time zone; name it, as in --zone UTC or --zone Europe/Berlin")
        moment = moment.replace(tzinfo=conventions.zone)
        if skipped := moment.astimezone(UTC) - moment.replace(fold=1).astimezone(UTC):
            what = "does not exist" if skipped > timedelta(0) else "occurs twice"
            raise ValueError(f"{value} {what} in {conventions.zone}, because the clocks change; add its UTC offset")
    return moment.astimezone(UTC)


def day(value: RawTime, conventions: Conventions, sample: str) -> date:
    """Read a date, which may be written as midnight. Raises ValueError or OverflowError."""
    moment = _as_written(value, conventions, sample)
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


def _as_written(value: RawTime, conventions: Conventions, sample: str) -> datetime:
    """Return the date and time that a value states, with a time zone only if it has one."""
    if isinstance(value, datetime):
        return value
    if not isinstance(value, str):
        return _unix(value, conventions.unix_time)

    text = value.strip().upper()
    order = conventions.date_order
    if re.fullmatch(r"(19|20)\d{6}", text) and not conventions.unix_time:
        return _parse_date(text)
    if PLAIN_NUMBER.fullmatch(text):
        return _unix(Decimal(text), conventions.unix_time)

    if match := _NUMERIC.fullmatch(text):
        first, separator, second, last, clock = match.groups("")
        if len(first) == 4:
            with suppress(ValueError):
                return _parse_date(f"{first}-{second:0>2}-{last:0>2}{clock}")
        elif readings := _readings(first, second, last, clock, conventions):
            return order.choose(readings, sample, "dmy" if separator == "." else "")
    elif _MONTH_NAME.search(text):
        if order.given != "ymd" and (match := _NAMED_WITH_SHORT_YEAR.fullmatch(text)):
            day_and_month, year, clock = match.groups("")
            text = day_and_month + _full_year(year, conventions.years_from) + clock
        with suppress(ValueError):
            return _parse_date(text)
    raise ValueError(f"expected a valid date or time such as 2030-01-31 or 2030-01-31 12:00+01:00, got {value[:40]!r}")


def _readings(first: str, second: str, last: str, clock: str, conventions: Conventions) -> dict[str, datetime]:
    """Return the valid readings of a date of three numbers, by date order. Raises ValueError for an unknown century."""
    orders = {"dmy": (last, second, first), "mdy": (last, first, second), "ymd": (first, second, last)}
    readings = {}
    for name, (year, month, day) in orders.items():
        if conventions.date_order.given in ("", name) and len(year) > 1 and len(day) <= 2:
            written = f"{_full_year(year, conventions.years_from)}-{month:0>2}-{day:0>2}{clock}"
            with suppress(ValueError):
                readings[name] = _parse_date(written)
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
def _parse_date(text: str) -> datetime:
    """Parse a date that starts with its year or names its month, and is followed by an optional time. Raises ValueError."""
    with suppress(ValueError):
        return datetime.fromisoformat(text)
    from dateutil import parser  # slow to import

    text = _UTC_BEFORE_OFFSET.sub("", text)  # dateutil would invert the sign, as POSIX does
    # dateutil completes a partial date from the default, and a short year from today's date.
    one, other = (parser.parse(text, default=datetime(each, each, each), tzinfos=_offset) for each in (1, 3))
    if one != other or f"{one.year:04}" not in text:
        raise ValueError("the date is incomplete")
    return one


def _offset(abbreviation: str | None, seconds: int | None) -> int | None:
    if abbreviation and seconds is None:
        raise ValueError("abbreviations of time zones are ambiguous")
    return seconds
