"""Converts the TZif files (RFC 9636) of the `tzdata` package into the rules file of a bundle. Nodes never run this.

Invariant: one release of `tzdata` yields the same bytes on every machine and Python version.
"""

from __future__ import annotations

import re
import struct
from datetime import date, timedelta
from functools import cache
from importlib import import_module
from io import BytesIO
from pathlib import Path
from typing import Final

import msgspec

from cluster.documents.local_time.rules import Database, Rules, TimeType, Yearly
from cluster.errors import InvalidBundle

_HOUR_S: Final = 3_600
_HEADER: Final = struct.Struct(">20x6I")
_TYPE: Final = struct.Struct(">i?B")
_NAMED_OFFSET: Final = re.compile(r"(<[^>]+>|[A-Za-z]+)([-+0-9:]*)")


@cache
def installed_rules() -> bytes:
    """Return the encoded rules of all zones in the installed `tzdata`. Raises InvalidBundle."""
    try:
        package = import_module("tzdata")
        folder = Path(package.__path__[0])
        names: dict[bytes, list[str]] = {}
        for name in sorted((folder / "zones").read_text("utf-8").split()):
            names.setdefault((folder / "zoneinfo" / name).read_bytes(), []).append(name)
        zones = tuple(rules_of(tuple(aliases), tzif) for tzif, aliases in names.items())
    except (ImportError, OSError, ValueError, struct.error) as error:
        raise InvalidBundle(f"the time zone rules cannot be read ({error}): install the package tzdata") from None
    return msgspec.msgpack.encode(Database(package.IANA_VERSION, zones))


def rules_of(names: tuple[str, ...], tzif: bytes) -> Rules:
    """Parse a TZif file of version 2 or later."""
    read = BytesIO(tzif).read
    universal, standard, leaps, count, kinds, characters = _HEADER.unpack(read(_HEADER.size))
    read(5 * count + _TYPE.size * kinds + characters + 8 * leaps + standard + universal)  # the data for version 1

    universal, standard, leaps, count, kinds, characters = _HEADER.unpack(read(_HEADER.size))
    transitions = struct.unpack(f">{count}q", read(8 * count))
    indexes = b"\0" + read(count)
    records = list(_TYPE.iter_unpack(read(_TYPE.size * kinds)))
    abbreviations = read(characters).decode()
    read(12 * leaps + standard + universal)

    savings = _savings(records, indexes)
    types = [
        TimeType(offset, savings.get(index, _HOUR_S) if is_dst else 0, abbreviations[start:].partition("\0")[0])
        for index, (offset, is_dst, start) in enumerate(records)
    ]

    yearly = _yearly(read().decode().strip())
    for each in yearly or ():
        if each.to.offset == types[indexes[-1]].offset:  # the footer has the exact saving
            indexes = indexes[:-1] + bytes([len(types)])
            types.append(each.to)
    return Rules(names, tuple(types), transitions, indexes, yearly)


def _savings(records: list[tuple[int, bool, int]], indexes: bytes) -> dict[int, int]:
    """Infer the saving of each type, which TZif omits, from the first standard time that is adjacent to it."""
    found: dict[int, int] = {}
    for at, index in enumerate(indexes[2:], 2):
        for neighbor in indexes[at - 1 : at + 2 : 2]:
            offset, is_dst, _ = records[neighbor]
            if not is_dst and offset != records[index][0]:
                found.setdefault(index, records[index][0] - offset)
    return found


def _yearly(footer: str) -> tuple[Yearly, Yearly] | None:
    """Parse a POSIX time zone string, such as `CET-1CEST,M3.5.0,M10.5.0/3`."""
    if "," not in footer:
        return None
    named, start, end = footer.split(",")
    (standard_name, standard_west), (daylight_name, daylight_west) = _NAMED_OFFSET.findall(named)
    standard = TimeType(-_seconds(standard_west), 0, standard_name.strip("<>"))
    offset = -_seconds(daylight_west) if daylight_west else standard.offset + _HOUR_S
    daylight = TimeType(offset, offset - standard.offset, daylight_name.strip("<>"))
    return _transition(start, standard, daylight), _transition(end, daylight, standard)


def _transition(text: str, before: TimeType, after: TimeType) -> Yearly:
    day, _, clock = text.partition("/")
    seconds = _seconds(clock or "2") - before.offset
    if day.startswith("M"):
        month, week, weekday = map(int, day[1:].split("."))
        month, days = (month + 1, -7) if week == 5 else (month, 7 * (week - 1))
        return Yearly(month, days, weekday, seconds, after)
    if day.startswith("J"):  # February 29 is never counted
        fixed = date(2001, 1, 1) + timedelta(int(day[1:]) - 1)
        return Yearly(fixed.month, fixed.day - 1, None, seconds, after)
    return Yearly(1, int(day), None, seconds, after)


def _seconds(clock: str) -> int:
    size = sum(int(part) * unit for part, unit in zip(clock.lstrip("+-").split(":"), (_HOUR_S, 60, 1), strict=False))
    return -size if clock.startswith("-") else size
