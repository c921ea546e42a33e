"""Cron expressions, and the instants at which they fire in a time zone. docs/authoring/time.md defines both."""

from __future__ import annotations

import re
from bisect import bisect_left
from datetime import date
from typing import Final, NamedTuple

from cluster.documents.local_time.rules import DAY_S, EPOCH_DAY, Timeline
from cluster.documents.meter import charge

EXPRESSION_LENGTH_MAX: Final = 256
ITEM_STEPS: Final = 16
"""The cost of parsing one comma-separated item."""
SEARCH_STEPS: Final = 2
"""The cost of examining one date."""

_ITEM: Final = re.compile(r"(?:\*|(\w+)(?:-(\w+))?)(?:/([0-9]+))?")
_MONTH_DAYS_MAX: Final = (31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)
_LAST_DAY: Final = date.max.toordinal()


class _Field(NamedTuple):
    """One of the five fields of an expression. `names` are alternatives to the numbers from `low` on."""

    title: str
    low: int
    high: int
    names: tuple[str, ...] = ()

    def values(self, text: str) -> list[int]:
        """Return the values that the field's text selects, in order. Raises ValueError."""
        found: set[int] = set()
        for item in text.split(","):
            charge(ITEM_STEPS)
            match = _ITEM.fullmatch(item)
            if match is None:
                raise ValueError(f"cron: the {self.title} {item!r} must look like *, 5, 1-5 or */5")

            first, last, step = match.groups()
            low = self._number(first) if first else self.low
            high = self._number(last) if last else low if first and not step else self.high
            if last == "sun" and low:
                high = 7

            if low > high or not 1 <= int(step or 1) <= self.high:
                raise ValueError(f"cron: the {self.title} {item!r} must ascend, with a step from 1 to {self.high}")
            found.update(range(low, high + 1, int(step or 1)))
        return sorted(found)

    def _number(self, text: str) -> int:
        if text in self.names:
            return self.low + self.names.index(text)
        if not (text.isdigit() and self.low <= int(text) <= self.high):
            raise ValueError(f"cron: the {self.title} must be from {self.low} to {self.high}, not {text!r}")
        return int(text)


_FIELDS: Final = (
    _Field("minute", 0, 59),
    _Field("hour", 0, 23),
    _Field("day of the month", 1, 31),
    _Field("month", 1, 12, ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")),
    _Field("day of the week", 0, 7, ("sun", "mon", "tue", "wed", "thu", "fri", "sat")),
)

_MACROS: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


def standard_form(expression: str) -> str:
    """Expand a macro, and replace a step of 60 minutes or 24 hours with the one value that it selects.

    Alarms store this form, which code of every format can continue after a rollback. `Cron` validates the result.
    """
    if type(expression) is not str or len(expression) > EXPRESSION_LENGTH_MAX or not expression.isascii():
        return expression
    texts = _MACROS.get(expression.strip().lower(), expression).split()
    for at, (field, text) in enumerate(zip(_FIELDS[:2], texts, strict=False)):
        if match := re.fullmatch(rf"(?:\*|([0-9]+)(?:-{field.high})?)/{field.high + 1}", text):
            texts[at] = match[1] or "0"
    return " ".join(texts)


class Cron:
    """A parsed cron expression. The constructor raises TypeError or ValueError.

    is_hourly: whether it selects every hour. Such a schedule follows elapsed time when the clocks change.
    """

    __slots__ = ("_days", "_hours", "_minutes", "_months", "_weekdays", "is_hourly")

    def __init__(self, expression: str) -> None:
        if type(expression) is not str:
            raise TypeError("a cron expression must be a str")
        if len(expression) > EXPRESSION_LENGTH_MAX or not expression.isascii():
            raise ValueError(f"a cron expression must have at most {EXPRESSION_LENGTH_MAX} characters, all ASCII")
        texts = expression.lower().split()
        if len(texts) != len(_FIELDS):
            raise ValueError("a cron expression must have five fields: minute, hour, day of the month, month, day of the week")
        self._minutes, self._hours, days, self._months, weekdays = map(_Field.values, _FIELDS, texts)
        # A date matches if either of these contains it, so `*` must not override the other field.
        self._weekdays = set() if texts[4] == "*" else {weekday % 7 for weekday in weekdays}
        self._days = set() if texts[2] == "*" and self._weekdays else set(days)
        if not self._weekdays and all(days[0] > _MONTH_DAYS_MAX[month - 1] for month in self._months):
            raise ValueError(f"cron: none of the months has {days[0]} days")
        self.is_hourly = len(self._hours) == 24

    def next(self, instant: int, zone: Timeline | None) -> int | None:
        """Return the first firing at or after an instant, or None if the calendar ends first. Without a zone, use UTC."""
        if zone is None:
            return self._next_wall(instant)
        while True:
            span = zone.span(instant)
            wall = instant + span.type.offset
            if not self.is_hourly:
                # Resuming where the clocks stood before the transition includes a gap, and excludes an overlap.
                reached = span.start + span.previous_offset
                wall = reached if instant == span.start else max(wall, reached)
            match = self._next_wall(wall)
            if match is None:
                return None
            if (firing := max(match - span.type.offset, instant)) < span.end:
                return firing
            instant = span.end

    def _next_wall(self, wall: int) -> int | None:
        """Return the first matching wall time at or after `wall`."""
        day, minute = divmod(-(-wall // 60), 24 * 60)
        day += EPOCH_DAY
        while day <= _LAST_DAY:
            charge(SEARCH_STEPS)
            today = date.fromordinal(day)
            if today.month not in self._months:
                day += max(_MONTH_DAYS_MAX[today.month - 1] - (today.month == 2) - today.day, 0)
            elif (today.day in self._days or day % 7 in self._weekdays) and (found := self._next_minute(minute)) is not None:
                return (day - EPOCH_DAY) * DAY_S + found * 60
            day = day + 1
            minute = 0
        return None

    def _next_minute(self, minute: int) -> int | None:
        """Return the first matching minute of a day at or after `minute`."""
        for hour in self._hours[bisect_left(self._hours, minute // 60) :]:
            at = bisect_left(self._minutes, minute - hour * 60)
            if at < len(self._minutes):
                return hour * 60 + self._minutes[at]
        return None
