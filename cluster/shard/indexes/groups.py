"""Reads the groups of measures in steps of bounded cost, and remembers them, so that the next query reads only the changes.

A group's sum is read from all cohorts in one step, and never adjusted, because a batch may be rolled back.

Invariant: a group that the scan has passed has its stored sum, or is marked as changed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import reduce
from typing import Final

import msgspec
from msgspec import Raw

from cluster.documents.views.measures import Group
from cluster.shard.indexes.store import Cohort, Entry

GROUPS_AT_ONCE = 2048
"""The number of stored groups that one step reads, which takes a few milliseconds."""
GROUP_BYTES: Final = 160
MEASURE_BYTES: Final = 1024
"""The memory that a remembered group or measure takes, apart from names and sums."""

_Key = tuple[str, str]
"""The name of an aggregate, and the ID of its measure."""


class _Groups:
    """What has been read of one measure.

    changed: the names of the groups that must be read again.
    start: the name at which the scan continues, or None at its end.
    encoded: the partial result, or empty if it must be encoded again.
    size_bytes: its memory, including `changed`.
    """

    def __init__(self, measure: Group) -> None:
        self._measure = measure
        self._sums: dict[str, int | str] = {}
        self.changed: dict[str, None] = {}
        self.start: str | None = ""
        self.encoded = b""
        self.size_bytes = 0
        self._clean_bytes = 0

    @property
    def is_current(self) -> bool:
        return not self.changed and (self.start is None or not self._measure.fits(self._sums))

    def read_again(self, name: str, cohorts: list[Cohort]) -> None:
        if self.start is not None and name >= self.start:
            return
        amount = self._measure.amount
        before = self._sums.pop(name, None)
        stored = (each.group(self._measure.id, name) for each in cohorts)
        sums = [amount.read(amounts) for amounts in stored if amounts]
        if sums:
            self._sums[name] = reduce(amount.add, sums)
        if self._sums.get(name) != before:
            self.encoded = b""

    def advance(self, cohorts: list[Cohort], allowance: int) -> int:
        """Read about `allowance` stored groups, the changed ones first, and return how many were read."""
        cost = 0
        while self.changed and cost < allowance:
            self.read_again(self.changed.popitem()[0], cohorts)
            cost += len(cohorts)
        if self.start is None or self.is_current or cost >= allowance:
            return cost

        amount = self._measure.amount
        limit = 1 + (allowance - cost) // (len(cohorts) or 1)
        chunks = [each.groups(self._measure.id, limit, self.start) for each in cohorts]
        self.start = min([chunk[-1][0] + "\0" for chunk in chunks if len(chunk) == limit], default=None)
        self.encoded = b""

        for chunk in chunks:
            for name, amounts in chunk:
                if self.start is None or name < self.start:
                    part = amount.read(amounts)
                    if name in self._sums:
                        part = amount.add(self._sums[name], part)
                    self._sums[name] = part
        return cost + sum(map(len, chunks))

    def finish(self) -> Raw:
        """Return the partial result, and update the size. The groups are sorted, so that equal results have equal bytes."""
        assert not self.changed, "a result must not include an outdated sum"
        if not self.encoded:
            encoded = msgspec.json.encode(self._sums, order="sorted")
            self.encoded = encoded if self._measure.fits(self._sums) else b"null"
            self._clean_bytes = MEASURE_BYTES + GROUP_BYTES * len(self._sums) + 2 * len(encoded)
        self.size_bytes = self._clean_bytes
        return Raw(self.encoded)


class RememberedGroups:
    """The groups that queries have read in one space, under one deployment.

    grow: is called with each change of `size_bytes`.
    """

    def __init__(self, grow: Callable[[int], None]) -> None:
        self._grow = grow
        self._by_measure: dict[_Key, _Groups] = {}
        """The least recently used come first."""
        self.size_bytes = 0

    def touch(self, entries: Iterable[Entry]) -> None:
        """Record the old and new entries of documents that have changed."""
        if not self._by_measure:
            return
        for key, name in _groups_of(entries):
            groups = self._by_measure.get(key)
            if groups is not None and name not in groups.changed:
                groups.changed[name] = None
                groups.size_bytes += GROUP_BYTES + len(name)
                self._resize(GROUP_BYTES + len(name))

    def take(self, key: _Key) -> _Groups | None:
        if (groups := self._by_measure.pop(key, None)) is not None:
            self._resize(-groups.size_bytes)
        return groups

    def keep(self, key: _Key, groups: _Groups) -> None:
        self.take(key)
        self._by_measure[key] = groups
        self._resize(groups.size_bytes)

    def forget(self, kept_bytes: float = 0.0) -> None:
        """Drop the least recently used measures until at most `kept_bytes` remain."""
        for key in list(self._by_measure):
            if self.size_bytes <= kept_bytes:
                break
            self.take(key)

    def _resize(self, grown_bytes: int) -> None:
        self.size_bytes += grown_bytes
        assert self._by_measure or not self.size_bytes, "a measure that leaves returns all the memory that was counted for it"
        self._grow(grown_bytes)


class GroupsRead:
    """One query's read of its groups, which may take several turns. It holds them meanwhile, so that eviction cannot undo it.

    is_idle: whether it has not advanced since the last housekeeping round.
    """

    def __init__(self, remembered: RememberedGroups, aggregate: str, measures: Iterable[Group]) -> None:
        self._remembered = remembered
        by_key = {(aggregate, each.id): each for each in measures}
        self._groups = {key: remembered.take(key) or _Groups(each) for key, each in by_key.items()}
        self._touched: set[tuple[_Key, str]] = set()
        self.is_idle = False

    def touch(self, entries: Iterable[Entry]) -> None:
        """See `RememberedGroups.touch`. The next step reads these groups beyond its allowance, so writes cannot starve it."""
        self._touched.update([(key, name) for key, name in _groups_of(entries) if key in self._groups])

    def advance(self, cohorts: list[Cohort]) -> dict[str, Raw] | None:
        """Return the partial result of each measure by its ID, or None if that needs another turn."""
        self.is_idle = False
        for key, name in sorted(self._touched):
            self._groups[key].read_again(name, cohorts)
        self._touched.clear()

        allowance = GROUPS_AT_ONCE
        for groups in self._groups.values():
            allowance -= groups.advance(cohorts, allowance)
        if not all(groups.is_current for groups in self._groups.values()):
            return None

        parts = {measure: groups.finish() for (_, measure), groups in self._groups.items()}
        for key, groups in self._groups.items():
            self._remembered.keep(key, groups)
        return parts


def _groups_of(entries: Iterable[Entry]) -> Iterator[tuple[_Key, str]]:
    for entry in entries:
        for aggregate, part in entry.parts.items():
            yield from (((aggregate, measure), name) for measure, (name, _) in part.groups.items())
