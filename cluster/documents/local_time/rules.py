"""The time zone rules in a bundle, and their evaluation.

An *instant* is in Unix seconds. A *wall time* is an instant plus the zone's offset, and represents what local clocks show.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from datetime import date, timedelta
from functools import lru_cache
from operator import add, lt
from typing import Annotated, Final, NamedTuple

from msgspec import Meta, Struct

RULES_FILE: Final = "time-zones.msgpack"
"""The path of the encoded `Database` in a bundle."""
DAY_S: Final = 86_400
EPOCH_DAY: Final = date(1970, 1, 1).toordinal()
NAME_LENGTH_MAX: Final = 64

_CYCLE_YEARS: Final = 400
_CYCLE_S: Final = 146_097 * DAY_S
"""The time after which dates fall on the same weekdays again, so that yearly transitions repeat."""
_FOREVER: Final = 1 << 60

_Offset = Annotated[int, Meta(gt=-DAY_S, lt=DAY_S)]
_Instant = Annotated[int, Meta(ge=-(1 << 35), le=1 << 37)]
_Name = Annotated[str, Meta(pattern=r"\A[A-Za-z0-9/_+-]+\Z", max_length=NAME_LENGTH_MAX)]


class TimeType(Struct, frozen=True, array_like=True):
    """A zone's local time between two transitions, such as CEST.

    offset: the seconds east of UTC.
    saving: the part of the offset that is due to daylight saving time.
    """

    offset: _Offset
    saving: _Offset
    abbreviation: _Name


class Yearly(Struct, frozen=True, array_like=True):
    """A transition that recurs every year.

    month, days: its earliest date, as a number of days from the first of a month. Month 13 is the following January.
    weekday: the day of the week to which that date is advanced, if any. 0 is Sunday.
    seconds: its time, from midnight UTC on that date.
    """

    month: Annotated[int, Meta(ge=1, le=13)]
    days: Annotated[int, Meta(ge=-7, le=365)]
    weekday: Annotated[int, Meta(ge=0, le=6)] | None
    seconds: Annotated[int, Meta(ge=-8 * DAY_S, le=8 * DAY_S)]
    to: TimeType

    def instant(self, year: int) -> int:
        """Return the time of the transition in one year."""
        day = date(year + (self.month > 12), (self.month - 1) % 12 + 1, 1).toordinal() + self.days
        if self.weekday is not None:
            day += (self.weekday - day) % 7
        return (day - EPOCH_DAY) * DAY_S + self.seconds


class Rules(Struct, frozen=True, array_like=True):
    """The rules of one zone.

    names: the zone's name and its aliases.
    indexes: the index in `types` before the first transition, and after each transition.
    yearly: the start and end of daylight saving time after the last transition, if the zone still observes it.
    """

    names: Annotated[tuple[_Name, ...], Meta(max_length=64)]
    types: Annotated[tuple[TimeType, ...], Meta(max_length=256)]
    transitions: Annotated[tuple[_Instant, ...], Meta(max_length=1_000)]
    indexes: bytes
    yearly: tuple[Yearly, Yearly] | None

    def __post_init__(self) -> None:
        if len(self.indexes) != len(self.transitions) + 1 or max(self.indexes) >= len(self.types):
            raise ValueError("a transition has no time type")
        if not all(map(lt, self.transitions, self.transitions[1:])) or (self.yearly and not self.transitions):
            raise ValueError("the transitions are missing or out of order")


class Database(Struct, frozen=True, array_like=True):
    """The rules of all zones. Decoding validates them, so evaluating them cannot fail.

    version: the IANA release, such as `2026a`.
    """

    version: _Name
    zones: Annotated[tuple[Rules, ...], Meta(max_length=1_000)]


class Span(NamedTuple):
    """The instants from one transition up to the next."""

    start: int
    end: int
    type: TimeType
    previous_offset: int


class Timeline:
    """An index of one zone's transitions, in which each lookup is a binary search.

    Yearly transitions are expanded for one cycle of the calendar, and later times are mapped into that cycle.
    """

    __slots__ = ("_horizon", "_starts", "_types", "_walls")

    def __init__(self, rules: Rules) -> None:
        starts = [-_FOREVER, *rules.transitions]
        types = [rules.types[index] for index in rules.indexes]
        self._horizon = _FOREVER // 2
        if rules.yearly is not None:
            year = (date(1970, 1, 1) + timedelta(seconds=starts[-1])).year
            instants, following = _expand_transitions(rules.yearly, range(year - 1, year + _CYCLE_YEARS + 8))
            first = bisect_right(instants, starts[-1])
            starts += instants[first:]
            types += following[first:]
            self._horizon = starts[-3]
        after = [each.offset for each in types]
        before = [after[0], *after]
        self._types = types
        self._starts = array("q", [*starts, _FOREVER])
        self._walls = [array("q", map(add, starts, map(choose, before, after))) for choose in (max, min)]

    def span(self, instant: int) -> Span:
        """Return the span that contains an instant."""
        shift = self._shift(instant) if instant >= self._horizon else 0
        starts = self._starts
        types = self._types
        at = bisect_right(starts, instant - shift) - 1
        return Span(starts[at] + shift, starts[at + 1] + shift, types[at], types[max(at - 1, 0)].offset)

    def at_wall(self, wall: int, fold: int) -> TimeType:
        """Return the type of a wall time. In a gap or overlap, fold 0 selects the type before the transition (PEP 495)."""
        if wall >= self._horizon:
            wall -= self._shift(wall)
        return self._types[bisect_right(self._walls[fold], wall) - 1]

    def _shift(self, seconds: int) -> int:
        return ((seconds - self._horizon) // _CYCLE_S + 1) * _CYCLE_S


@lru_cache(maxsize=64)
def _expand_transitions(yearly: tuple[Yearly, Yearly], years: range) -> tuple[list[int], list[TimeType]]:
    """Return the transitions of these years in order, and the type after each. Many zones share them."""
    types = {each.instant(year): each.to for year in years for each in yearly}
    instants = sorted(types)
    return instants, [types[instant] for instant in instants]
