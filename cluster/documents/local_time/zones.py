"""The time zones of one bundle, and the `ZoneInfo` class through which its code uses them.

Invariant: a bundle has one object per zone name, because Python compares and subtracts datetimes differently if they share
their `tzinfo`. No cost in steps depends on whether that object already exists.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta, tzinfo
from functools import lru_cache
from typing import Any, Final

from cluster.documents.local_time.rules import DAY_S, EPOCH_DAY, NAME_LENGTH_MAX, Rules, Timeline, TimeType
from cluster.documents.meter import charge

NEEDED_ZONE: Final = "zone "
"""The prefix that marks a time zone among the names that pending work needs."""
LOOKUP_STEPS: Final = 4
CONVERSION_STEPS: Final = 8


class ZoneInfoNotFoundError(KeyError):
    """Raised when a bundle has no time zone with the requested name."""


class ZoneInfo(tzinfo):
    """A time zone with the interface of `zoneinfo.ZoneInfo`.

    Only `fromutc` costs steps. The interpreter calls the other methods to compare, hash and format datetimes, and how often it
    does so depends on its version and on cached hashes. `cluster.documents.sandbox.costs` therefore charges by the operands.
    """

    __slots__ = ("_moot_class", "_moot_fixed", "_moot_key", "_moot_timeline")

    def __init__(self, key: str, rules: Rules, timeline: Timeline, author_class: type) -> None:
        self._moot_key = key
        self._moot_timeline = timeline
        self._moot_class = author_class
        self._moot_fixed = None if rules.transitions else rules.types[rules.indexes[0]]

    @property
    def key(self) -> str:
        """The zone's name, such as `Europe/Berlin`."""
        return self._moot_key

    def utcoffset(self, moment: datetime | None, /) -> timedelta | None:
        """See datetime.tzinfo."""
        found = self._moot_type(moment)
        return None if found is None else _duration(found.offset)

    def dst(self, moment: datetime | None, /) -> timedelta | None:
        """See datetime.tzinfo."""
        found = self._moot_type(moment)
        return None if found is None else _duration(found.saving)

    def tzname(self, moment: datetime | None, /) -> str | None:
        """See datetime.tzinfo."""
        found = self._moot_type(moment)
        return None if found is None else found.abbreviation

    def fromutc(self, moment: datetime, /) -> datetime:
        """See datetime.tzinfo."""
        charge(CONVERSION_STEPS)
        instant = _seconds(moment)
        if moment.tzinfo is not self:
            raise ValueError("the datetime must have this time zone")
        span = self._moot_timeline.span(instant)
        local = moment + _duration(span.type.offset)
        return local.replace(fold=1) if instant + span.type.offset < span.start + span.previous_offset else local

    def _moot_type(self, moment: datetime | None) -> TimeType | None:
        return self._moot_fixed if moment is None else self._moot_timeline.at_wall(_seconds(moment), moment.fold)

    def __str__(self) -> str:
        return self._moot_key

    def __repr__(self) -> str:
        return f"zoneinfo.ZoneInfo(key={self._moot_key!r})"


@lru_cache(maxsize=1_024)
def _duration(seconds: int) -> timedelta:
    return timedelta(0, seconds)


def _seconds(moment: datetime) -> int:
    if not isinstance(moment, datetime):
        raise TypeError("expected a datetime")
    return (moment.toordinal() - EPOCH_DAY) * DAY_S + moment.hour * 3_600 + moment.minute * 60 + moment.second


class AuthorClass(type):
    """The metaclass of the class that one bundle imports as `ZoneInfo`. Calling that class returns a zone of the bundle."""

    _moot_zones: Zones

    def __call__(cls, key: str) -> Any:
        charge(LOOKUP_STEPS)
        if not isinstance(key, str):
            raise TypeError("the name of a time zone must be a str")
        return cls._moot_zones[str.__getitem__(key, slice(NAME_LENGTH_MAX + 1))]  # a plain str, even for an enum member

    def __instancecheck__(cls, value: object) -> bool:
        return value.__class__ is ZoneInfo


class Zones:
    """The time zones of one bundle by name. Each is indexed on first use.

    author_class: the class that the bundle's code imports as `ZoneInfo`.
    """

    __slots__ = ("_timelines", "_zones", "author_class", "rules")

    def __init__(self, zones: Iterable[Rules]) -> None:
        self.rules = {name: rules for rules in zones for name in rules.names}
        self.author_class = AuthorClass("ZoneInfo", (), {"__module__": "zoneinfo", "_moot_zones": self})
        self._zones: dict[str, ZoneInfo] = {}
        self._timelines: dict[Rules, Timeline] = {}

    def __getitem__(self, key: str) -> ZoneInfo:
        zone = self._zones.get(key)
        if zone is None:
            rules = self.rules.get(key)
            if rules is None:
                raise ZoneInfoNotFoundError(f"No time zone found with key {key}")
            timeline = self._timelines[rules] = self._timelines.get(rules) or Timeline(rules)
            zone = self._zones[key] = ZoneInfo(key, rules, timeline, self.author_class)
        return zone


NO_ZONES: Final = Zones(())
"""The zones of a bundle without rules."""
