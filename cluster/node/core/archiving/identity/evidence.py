"""Collects a node's evidence for deciding, in a recovery, whether an archive holds this cluster's history.

The node reads only its own disk, so it can respond even if it has never reached the archive.
`cluster.node.restore.catalog.provenance` makes the decision.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.core.archiving.identity.survey import Fingerprint, fingerprint_of
from cluster.raft.messages import Run
from cluster.shard.faults.salvage import Salvage
from cluster.shard.replica import ShardReplica

ENTRIES_MAX: Final = 256
"""The maximum number of entries to read to find one with a timestamp. Each election adds an entry without one."""

ReadRuns = Callable[[LogIndex, LogIndex, int], list[Run]]


class LogEvidence(NamedTuple):
    """Fingerprints of selected entries in one replica's log, for comparison with an archive.

    timeline: the replica's timeline.
    committed: the highest index that is known to be committed.
    """

    shard: ShardId
    timeline: int
    committed: LogIndex
    entries: Mapping[LogIndex, Fingerprint]


class Evidence(NamedTuple):
    """One node's evidence on whether an archive was written by this cluster, and not by a diverged copy of it.

    shipped: whether a local replica has a record that its shard's data was uploaded to this archive.
    refuted: whether a local replica has found that the log in this archive differs from the replica's own log.
    knows_other_history: whether a local replica has found such a difference in any archive.
    directories: the data directory id of each node that this node knows.
    """

    shipped: bool
    refuted: bool
    knows_other_history: bool
    directories: Mapping[NodeId, bytes]
    logs: tuple[LogEvidence, ...]


def gather_evidence(
    replicas: Mapping[ShardId, ShardReplica],
    stopped: Mapping[ShardId, Salvage],
    directories: Mapping[NodeId, bytes],
    archive: bytes,
    ends: Mapping[ShardId, LogIndex],
) -> Evidence:
    """Collect this node's evidence about an archive.

    stopped: the retired copies and the replicas with a lost log, which the archive could replace too.
    archive: the archive's id as stored in `ArchiveProgress`; empty if it has none.
    ends: the last archived index in each replica's timeline.
    """
    notes = []
    for replica in replicas.values():
        if replica.archive is None:
            notes.append(replica.stored.read_archive_progress())
        else:
            notes.append(replica.archive.archived)
    notes += [each.archived for each in stopped.values() if each.archived is not None]

    logs = [_log_evidence(replica, ends[shard]) for shard, replica in sorted(replicas.items()) if shard in ends]
    logs += [_stopped_evidence(shard, each, ends[shard]) for shard, each in sorted(stopped.items()) if shard in ends]
    return Evidence(
        shipped=bool(archive) and any(each.archive == archive for each in notes),
        refuted=bool(archive) and any(each.foreign == archive for each in notes),
        knows_other_history=any(each.foreign for each in notes),
        directories=directories,
        logs=tuple(logs),
    )


def _log_evidence(replica: ShardReplica, archived: LogIndex) -> LogEvidence:
    raft = replica.raft
    # After a restart, only the checkpoints show which entries were committed.
    saved = max(replica.cache.written_through, replica.cache.newest_saved)
    committed = min(raft.last_index, max(raft.commit_index, replica.applied, saved))
    entries = _samples(raft.entries, raft.snapshot.index, committed, raft.last_index, archived)
    return LogEvidence(replica.id, raft.configuration.lineage.timeline, committed, entries)


def _stopped_evidence(shard: ShardId, salvage: Salvage, archived: LogIndex) -> LogEvidence:
    log = salvage.log
    last = min(salvage.last_index, log.last_index)
    committed = min(last, max(salvage.applied, salvage.saved))
    entries = _samples(log.runs, log.snapshot.index, committed, last, archived)
    return LogEvidence(shard, salvage.configuration.lineage.timeline, committed, entries)


def _samples(
    read: ReadRuns, truncated: LogIndex, committed: LogIndex, last: LogIndex, archived: LogIndex
) -> dict[LogIndex, Fingerprint]:
    """Sample the last committed entries, and the last entries that the archive may also have, whether committed or not."""
    ends = sorted({committed, min(committed, archived), min(last, archived)})
    return dict(entry for end in ends for entry in _back_to_command(read, truncated, end))


def _back_to_command(read: ReadRuns, truncated: LogIndex, last: LogIndex) -> Iterator[tuple[LogIndex, Fingerprint]]:
    """Yield the readable entries from `last` back to one with a timestamp. Entries without one can match across histories."""
    for index in map(LogIndex, range(last, max(truncated, last - ENTRIES_MAX), -1)):
        with suppress(StorageDamaged):
            run = read(index, index, 1)[0]
            fingerprint = fingerprint_of(run.term, run.payloads[0])
            yield index, fingerprint
            if fingerprint.at_ms:
                return
