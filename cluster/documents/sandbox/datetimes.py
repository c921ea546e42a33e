"""Deterministic versions of the date and time methods that can depend on the host. A call that would depend on it fails.

A timezone-aware datetime has the same timestamp everywhere. Day and month names are English, and dates are formatted as in the
C locale.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import date, datetime, time, tzinfo
from typing import Any, Final

from cluster.documents.meter import ITEMS_PER_STEP, charge_items, charge_since
from cluster.documents.stored_formats.rules import FULL_METERING

DAYS: Final = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
MONTHS: Final = (
    *("January", "February", "March", "April", "May", "June"),
    *("July", "August", "September", "October", "November", "December"),
)


def _week(moment: date, first: int) -> int:
    """Return the week of the year for weeks that start on `first` (0 is Monday). Earlier days are in week 0."""
    return (moment.timetuple().tm_yday + 6 - (moment.weekday() - first) % 7) // 7


_DIRECTIVES: Final[dict[str, Callable[[Any], str]]] = {
    "a": lambda moment: DAYS[moment.weekday()][:3],
    "A": lambda moment: DAYS[moment.weekday()],
    "w": lambda moment: str(moment.isoweekday() % 7),
    "u": lambda moment: str(moment.isoweekday()),
    "d": lambda moment: f"{moment.day:02}",
    "e": lambda moment: f"{moment.day:2}",
    "b": lambda moment: MONTHS[moment.month - 1][:3],
    "B": lambda moment: MONTHS[moment.month - 1],
    "m": lambda moment: f"{moment.month:02}",
    "y": lambda moment: f"{moment.year % 100:02}",
    "Y": lambda moment: f"{moment.year:04}",
    "j": lambda moment: f"{moment.timetuple().tm_yday:03}",
    "U": lambda moment: f"{_week(moment, 6):02}",
    "W": lambda moment: f"{_week(moment, 0):02}",
    "G": lambda moment: f"{moment.isocalendar().year:04}",
    "V": lambda moment: f"{moment.isocalendar().week:02}",
    "H": lambda moment: f"{moment.hour:02}",
    "I": lambda moment: f"{(moment.hour - 1) % 12 + 1:02}",
    "p": lambda moment: "AM" if moment.hour < 12 else "PM",
    "M": lambda moment: f"{moment.minute:02}",
    "S": lambda moment: f"{moment.second:02}",
    "f": lambda moment: f"{moment.microsecond:06}",
    "z": lambda moment: moment.strftime("%z"),
    "Z": lambda moment: moment.tzname() or "",
    "%": lambda moment: "%",
    "": lambda moment: "%",  # a trailing %
}


_TOGETHER: Final = {
    "c": "%a %b %e %H:%M:%S %Y",
    "D": "%m/%d/%y",
    "F": "%Y-%m-%d",
    "R": "%H:%M",
    "T": "%H:%M:%S",
    "x": "%m/%d/%y",
    "X": "%H:%M:%S",
}
"""Directives that expand to several others."""
_ALL: Final = _DIRECTIVES.keys() | _TOGETHER.keys()
_NUMBERS: Final = frozenset("wudmyYjUWGVHIMS")
"""Directives that accept the `-` flag: `%-d` is a number without leading zeros."""


def unwritten(template: str) -> str:
    """Return the first directive in a format that is invalid or depends on the host, or "" if there is none."""
    for flag, directive in re.findall("%(-?)(.?)", template, re.DOTALL):
        if directive not in (_NUMBERS if flag else _ALL):
            return f"%{flag}{directive}"
    return ""


def strftime(moment: date | time, /, format: str) -> str:
    """moment.strftime(format)."""
    charge_items(16 * len(format))
    if unknown := unwritten(format):
        raise ValueError(f"{unknown} depends on the machine, or is not a strftime directive")
    if isinstance(moment, time):
        moment = datetime.combine(date(1900, 1, 1), moment)
    elif not isinstance(moment, datetime):
        moment = datetime.combine(moment, time())
    return _format_date(moment, format)


def _format_date(moment: date, template: str) -> str:
    def expand_directive(found: re.Match[str]) -> str:
        flag, directive = found.groups()
        if directive in _TOGETHER:
            return _format_date(moment, _TOGETHER[directive])
        text = _DIRECTIVES[directive](moment)
        return text.lstrip("0") or "0" if flag else text

    return re.sub("%(-?)(.?)", expand_directive, template)


def ctime(moment: date, /) -> str:
    """moment.ctime()."""
    if not isinstance(moment, datetime):
        moment = datetime.combine(moment, time())
    charge_since(FULL_METERING, 16 * len(_TOGETHER["c"]) // ITEMS_PER_STEP)
    return _format_date(moment, _TOGETHER["c"])


def timestamp(moment: datetime, /) -> float:
    """moment.timestamp()."""
    _check_zone(moment.tzinfo)
    return moment.timestamp()


def astimezone(moment: datetime, /, tz: tzinfo | None = None) -> datetime:
    """moment.astimezone(tz)."""
    _check_zone(moment.tzinfo)
    _check_zone(tz)
    return moment.astimezone(tz)


def fromtimestamp(timestamp: float, tz: tzinfo | None = None) -> datetime:
    """datetime.fromtimestamp(timestamp, tz)."""
    _check_zone(tz)
    return datetime.fromtimestamp(timestamp, tz)


def _check_zone(zone: tzinfo | None) -> None:
    if zone is None:
        raise ValueError("without a time zone, the result depends on the machine; specify one, such as UTC")
