"""What an unsafe isolation means for objects that were archived before it (docs/internals/halts.md).

A leader that ran the command may have archived its entry, and a base with its effects, before the other replicas isolated it.
Objects never change, so their readers allow for that.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import astuple

from cluster.archive.bases import BaseEnd
from cluster.archive.logs import LogPart
from cluster.archive.names import BaseName
from cluster.ids import LogIndex, ShardId
from cluster.raft.messages import Run
from cluster.shard.model.entries import ISOLATING_MARK, SPLIT_MARK, Entry, decode_entry, entry_time_ms, isolations_in

_MARK = bytes((ISOLATING_MARK,))


class AbandonedRun(NamedTuple):
    """The entries of a shard from an isolated command (`first`) to its unsafe isolation (`until`, in this line).

    time_ms: the time of the isolation's entry.
    """

    shard: ShardId
    line: int
    first: LogIndex
    until: LogIndex
    time_ms: int

    def taints(self, name: BaseName, end: BaseEnd) -> bool:
        """Whether a base may contain effects of the command."""
        return name.shard == self.shard and end.through >= self.first and (name.line, name.point) < (self.line, self.until)


def abandoned_runs(part: LogPart, run: Run) -> Iterator[AbandonedRun]:
    """The runs that these entries abandon. Raises StorageDamaged."""
    for index, payload in enumerate(run.payloads, run.first_index):
        if payload[:1] == _MARK:
            for isolation in isolations_in(payload):
                if isolation.epoch and isolation.index < index:
                    line = part.lineage.until(LogIndex(index)).line
                    yield AbandonedRun(part.shard, line, isolation.index, LogIndex(index), entry_time_ms(payload))


def is_same_entry(one: bytes, other: bytes) -> bool:
    """Whether two archived entries are equal, except that one may carry isolations of its commands. Raises StorageDamaged."""
    marks = {payload[0] if payload else SPLIT_MARK for payload in (one, other)}
    if ISOLATING_MARK not in marks or SPLIT_MARK in marks:
        return one == other
    fields = len(Entry.__struct_fields__)
    return astuple(decode_entry(one))[:fields] == astuple(decode_entry(other))[:fields]
