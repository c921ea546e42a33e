"""The `zoneinfo` module. Each bundle gets its own, because it has its own rules."""

from __future__ import annotations

from types import MethodType

from cluster.documents.local_time.zones import AuthorClass, ZoneInfoNotFoundError, Zones
from cluster.documents.meter import charge
from cluster.documents.sandbox.ordered_sets import PlainSet


def available_timezones(owner: AuthorClass, /) -> PlainSet[str]:
    """zoneinfo.available_timezones(), in alphabetical order."""
    names = owner._moot_zones.rules
    charge(len(names))
    return PlainSet(sorted(names))


def zoneinfo_names(zones: Zones) -> dict[str, object]:
    """Return the members of the module for a bundle with these zones."""
    return {
        "ZoneInfo": zones.author_class,
        "ZoneInfoNotFoundError": ZoneInfoNotFoundError,
        "available_timezones": MethodType(available_timezones, zones.author_class),
    }
