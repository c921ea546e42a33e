"""`fromisoformat` for dates and times, with the same grammar on every Python version.

The grammar is that of CPython 3.13, including its leniency, which deployed code relies on: one stray character may precede an
offset (`12:30 +01:00`), and a fraction after the hour or the minute is read as a fraction of a second.
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, time, timedelta, timezone
from typing import Final, TypeAlias

_DAY: Final = re.compile(rb"(\d{4})(-?)(?:(\d\d)\2(\d\d)|W(\d\d)(?:\2(\d)|\Z))")
_CLOCK: Final = re.compile(
    rb"""(?P<hour>\d\d)
    (?: (?P<colon>:?) (?P<minute>\d\d) (?: (?P=colon) (?P<second>\d\d) )? )?
    (?: (?P<stray>.?)
      | (?: [.,] | (?(second) (?P=colon) | (?!) ) ) (?: (?P<short>\d{1,5}) | (?P<long>\d{6}) \d* (?P<rest>.*) )
    )""",
    re.VERBOSE | re.DOTALL,
)
_OFFSET_MARK: Final = re.compile(rb"[Z+-]")
_COMPACT_WEEK: Final = re.compile(r".{4}W..[0-9]*", re.DOTALL)
_DAY_LENGTHS: Final = (7, 8, 10)
_MIDNIGHT: Final = (0, 0, 0, 0, None)

_Clock: TypeAlias = tuple[int, int, int, int]
"""Hour, minute, second and microsecond, not yet range-checked."""


class _Malformed(Exception):
    """Raised internally when a string does not match the ISO 8601 grammar."""


def date_from(text: str, /) -> date:
    """date.fromisoformat(text)."""
    try:
        written = _encode(_require_str(text))
        if len(written) not in _DAY_LENGTHS:
            raise _Malformed
        return date(*_day(written))
    except _Malformed:
        raise _invalid(text) from None


def time_from(text: str, /) -> time:
    """time.fromisoformat(text)."""
    try:
        return time(*_time(_encode(_require_str(text)).removeprefix(b"T")))
    except _Malformed:
        raise _invalid(text) from None


def datetime_from(text: str, /) -> datetime:
    """datetime.fromisoformat(text). Any single character may separate the date from the time."""
    try:
        end = _end_of_day(_require_str(text))
        day = _day(_encode(text[:end]))
        parts = (*day, *(_time(_encode(text[end + 1 :])) if len(text) > end else _MIDNIGHT))
        return datetime(*parts)
    except _Malformed:
        raise _invalid(text) from None


def _require_str(text: object) -> str:
    if not isinstance(text, str):
        raise TypeError("fromisoformat: argument must be str")
    return text


def _invalid(text: str) -> ValueError:
    return ValueError(f"Invalid isoformat string: {text!r}")


def _encode(text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise _Malformed from None


def _end_of_day(text: str) -> int:
    """Return where the date ends in a datetime string. Week dates are ambiguous: the separator may be a digit or a hyphen."""
    if text[4:6] == "-W":
        return 10 if text[8:9] == "-" and not "0" <= text[10:11] <= "9" and len(text) > 9 else 8
    if week := _COMPACT_WEEK.match(text):
        return week.end() if week.end() < 9 else 7 + week.end() % 2
    return 10 if text[4:5] == "-" else 8


def _day(written: bytes) -> tuple[int, int, int]:
    found = _DAY.match(written)
    if found is None:
        raise _Malformed

    year, _, month, day, week, weekday = found.groups()
    if week is None:
        return int(year), int(month), int(day)

    try:
        monday = date.fromisocalendar(int(year), int(week), 1)
    except ValueError:
        raise _Malformed from None

    later = int(weekday or 1) - 1
    if not 0 <= later < 7:
        raise _Malformed
    if (date.max - monday).days < later:
        return date.max.year + 1, 1, 1
    found_day = monday + timedelta(later)
    return found_day.year, found_day.month, found_day.day


def _time(written: bytes) -> tuple[int, int, int, int, timezone | None]:
    mark = _OFFSET_MARK.search(written)
    if mark is None:
        return (*_clock(written, last=True), None)
    clock = _clock(written[: mark.start()], last=False)
    offset = written[mark.end() :]
    if mark[0] == b"Z":
        _check_end(offset)
        return (*clock, UTC)
    hours, minutes, seconds, microseconds = _clock(offset, last=True)
    size = timedelta(hours=hours, minutes=minutes, seconds=seconds, microseconds=microseconds)
    return (*clock, timezone(-size if mark[0] == b"-" else size))


def _clock(written: bytes, *, last: bool) -> _Clock:
    """Parse a time of day or an offset. `last` is true if the string ends here, and false if an offset follows."""
    found = _CLOCK.fullmatch(written)
    if found is None or found["stray"] in (b".", b","):
        raise _Malformed
    if last:
        _check_end(found["stray"] or found["rest"] or b"")
    fraction = found["short"] or found["long"] or b""
    return int(found["hour"]), int(found["minute"] or 0), int(found["second"] or 0), int(fraction.ljust(6, b"0"))


def _check_end(rest: bytes) -> None:
    if rest[:1] not in (b"", b"\0"):  # CPython reads a C string
        raise _Malformed
