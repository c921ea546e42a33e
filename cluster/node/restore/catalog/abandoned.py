"""Handles objects that were archived before an unsafe isolation invalidated them (docs/internals/halts.md).

A leader that ran the command may have archived its entry, and a base with its effects, before the other replicas isolated it.
Objects are immutable, so readers must compensate.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import astuple, replace

from cluster.ids import LogIndex, ShardId
from cluster.raft.messages import Run
from cluster.shard.archive.bases import BaseEnd
from cluster.shard.archive.hints import IsolationHint
from cluster.shard.archive.logs import LogPart
from cluster.shard.archive.names import BaseName
from cluster.shard.model.entries import (
    EXTENDED_MARKS,
    SPLIT_MARK,
    Entry,
    Isolation,
    decode_entry,
    entry_time_ms,
    isolations_in,
    with_isolations,
)

_MARKS = tuple(bytes((mark,)) for mark in sorted(EXTENDED_MARKS))


class AbandonedRun(NamedTuple):
    """The range of a shard's log from an unsafely isolated command to the entry that isolated it.

    An isolation is unsafe if some replica may already have run the command.

    timeline, until: the timeline and index of the isolating entry.
    time_ms: the time of that entry.
    """

    shard: ShardId
    timeline: int
    isolation: Isolation
    until: LogIndex
    time_ms: int

    def taints(self, name: BaseName, end: BaseEnd) -> bool:
        """Whether a base may contain effects of the command."""
        return IsolationHint(self.shard, self.timeline, self.isolation.index, self.until).taints(name, end)


def abandoned_runs(part: LogPart, run: Run) -> Iterator[AbandonedRun]:
    """Yield the ranges that unsafe isolations in `run` abandon. Raises StorageDamaged."""
    for index, payload in enumerate(run.payloads, run.first_index):
        if payload[:1] in _MARKS:
            for isolation in isolations_in(payload):
                if isolation.epoch and isolation.index < index:
                    timeline = part.lineage.until(LogIndex(index)).timeline
                    yield AbandonedRun(part.shard, timeline, isolation, LogIndex(index), entry_time_ms(payload))


def carrying(run: Run, isolations: Iterable[Isolation]) -> Run:
    """Return `run` with each isolation attached to the entry of its command. Raises StorageDamaged."""
    for isolation in isolations:
        if run.first_index <= isolation.index <= run.last_index:
            payloads = list(run.payloads)
            offset = isolation.index - run.first_index
            payloads[offset] = with_isolations(payloads[offset], isolation)
            run = replace(run, payloads=payloads)
    return run


def is_same_entry(one: bytes, other: bytes) -> bool:
    """Whether two archived entries are equal, ignoring attached isolations. Raises StorageDamaged."""
    marks = {payload[0] if payload else SPLIT_MARK for payload in (one, other)}
    if EXTENDED_MARKS.isdisjoint(marks) or SPLIT_MARK in marks:
        return one == other
    fields = len(Entry.__struct_fields__)
    return astuple(decode_entry(one))[:fields] == astuple(decode_entry(other))[:fields]
