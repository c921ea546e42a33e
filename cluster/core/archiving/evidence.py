"""What a node contributes when a recovery asks whether an archive holds this cluster's history.

The node reads only its own disk, so it also answers if it has never reached the archive. `cluster.restore.provenance` decides.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from cluster.core.archiving.survey import Fingerprint, fingerprint_of
from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.raft.core import Raft
from cluster.shard.replica import ShardReplica

ENTRIES_MAX: Final = 256
"""Entries that are read to find one with a time. Each election adds one without."""


class LogEvidence(NamedTuple):
    """Some entries of a replica's log, by index. committed: the last entry that is known to be committed."""

    shard: ShardId
    line: int
    committed: LogIndex
    entries: Mapping[LogIndex, Fingerprint]


class Evidence(NamedTuple):
    """shipped: whether a replica has noted that it is archived there. refuted: whether one has found another history there.
    knows_other_history: whether one has found another history in any archive.
    directories: the id of the data directory of each node that this one knows.
    """

    shipped: bool
    refuted: bool
    knows_other_history: bool
    directories: Mapping[NodeId, bytes]
    logs: tuple[LogEvidence, ...]


def gather_evidence(
    replicas: Mapping[ShardId, ShardReplica],
    directories: Mapping[NodeId, bytes],
    archive: bytes,
    ends: Mapping[ShardId, LogIndex],
) -> Evidence:
    """archive: its id as `Archived` has it; empty if it has none. ends: its last entry in the line of each replica."""
    notes = [each.stored.archived() if each.archive is None else each.archive.archived for each in replicas.values()]
    logs = [_log_evidence(replica, ends[shard]) for shard, replica in sorted(replicas.items()) if shard in ends]
    return Evidence(
        shipped=bool(archive) and any(each.archive == archive for each in notes),
        refuted=bool(archive) and any(each.foreign == archive for each in notes),
        knows_other_history=any(each.foreign for each in notes),
        directories=directories,
        logs=tuple(logs),
    )


def _log_evidence(replica: ShardReplica, archived: LogIndex) -> LogEvidence:
    """The last committed entries, and the last ones that the archive may have too, committed or not."""
    raft = replica.raft
    # After a restart, only the records show what was committed.
    saved = max(replica.cache.written_through, replica.cache.newest_saved)
    committed = min(raft.last_index, max(raft.commit_index, replica.applied, saved))
    ends = sorted({committed, min(committed, archived), min(raft.last_index, archived)})
    entries = dict(entry for end in ends for entry in _back_to_command(raft, end))
    return LogEvidence(replica.id, raft.configuration.lineage.line, committed, entries)


def _back_to_command(raft: Raft, last: LogIndex) -> Iterator[tuple[LogIndex, Fingerprint]]:
    """The readable entries from `last` back to one with a time. Two histories can have equal entries without one."""
    for index in map(LogIndex, range(last, max(raft.snapshot.index, last - ENTRIES_MAX), -1)):
        with suppress(StorageDamaged):
            run = raft.entries(index, index, 1)[0]
            fingerprint = fingerprint_of(run.term, run.payloads[0])
            yield index, fingerprint
            if fingerprint.at_ms:
                return
