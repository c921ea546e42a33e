"""Surveys an archive: lists the nodes that have written to it, and samples the entries that they shipped last.

A node uses the survey to decide whether the archive holds its own history (`cluster.node.core.archiving.identity.ownership`).
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from cluster.errors import ArchiveDamaged, StorageDamaged
from cluster.ids import LogIndex, NodeId, ShardId, Term
from cluster.raft.lineage import Lineage
from cluster.shard.archive.logs import Piece, decode_log
from cluster.shard.archive.names import BASES, IDENTITY, LOGS, NODES, parse_log_name, parse_timeline_folder
from cluster.shard.archive.objects import Store, unseal
from cluster.shard.model.entries import SPLIT_MARK, entry_time_ms

OBJECTS_PER_WRITER_MAX: Final = 16
"""The maximum number of log objects per node and day to search for a command. Elections and idle shards produce objects without
commands.
"""


class Fingerprint(NamedTuple):
    """The term and timestamp of a log entry, which reveal whether two logs have different entries at the same index.

    The term alone is not enough, because both logs may use the same term. Payloads cannot be compared, because isolating a
    command changes the payload of its archived entry.

    at_ms: the entry's timestamp, or 0 if it has none.
    """

    term: Term
    at_ms: int


class Sample(NamedTuple):
    """A reference to one archived log entry, which a node compares with its own log.

    fingerprint: the entry's term and timestamp. It is None if the sample comes from an idle shard's progress report, which has
    only the entry's index.
    """

    shard: ShardId
    lineage: Lineage
    entry: LogIndex
    fingerprint: Fingerprint | None


class Survey(NamedTuple):
    """A sample of an archive's writers and newest log entries, used to check that this cluster wrote the archive.

    directories: the data directory id of each node that has registered in the archive.
    writers: the nodes that uploaded the sampled entries.
    days: for each shard, the upload day of its newest sampled entry.
    timelines: the shards that have bases, each with its timelines. The samples may miss some of these shards.
    """

    directories: dict[NodeId, bytes]
    writers: set[NodeId]
    samples: list[Sample]
    days: dict[ShardId, str]
    timelines: list[tuple[ShardId, int]]

    @property
    def ends(self) -> dict[ShardId, tuple[int, LogIndex]]:
        """For each archived shard, the timeline and index that its archived log is known to reach."""
        sampled = [(each.shard, (each.lineage.timeline, each.entry)) for each in self.samples]
        return dict(sorted([*sampled, *[(shard, (timeline, LogIndex(0))) for shard, timeline in self.timelines]]))


def fingerprint_of(term: Term, payload: bytes) -> Fingerprint:
    """Return the fingerprint of an entry. Raises StorageDamaged."""
    return Fingerprint(term, entry_time_ms(payload) if payload and payload[0] != SPLIT_MARK else 0)


def take_survey(cluster: str, today: str, store: Store) -> Survey:
    """List the bases, and read the registrations and each node's first and last log objects of the newest day with commands.

    today: the current date. A later day comes from a wrong clock and may hide newer objects, so the search continues past it.

    Raises Unavailable. A corrupt object proves nothing and is skipped.
    """
    survey = Survey({}, set(), [], {}, list(filter(None, map(parse_timeline_folder, store.folders(BASES)))))
    for name in store.names(NODES):
        if name != IDENTITY:
            with suppress(ArchiveDamaged):
                survey.directories[NodeId(name.removeprefix(NODES))] = unseal(name, store.read(name), cluster, bytes)[0]

    for day in reversed(store.folders(LOGS)):
        samples: list[Sample] = []
        for writer, names in _by_writer(store, day).items():
            survey.writers.add(writer)
            samples += _samples_of_writer(cluster, store, names)
        survey.samples.extend(samples)
        for sample in samples:
            survey.days.setdefault(sample.shard, day.removeprefix(LOGS).rstrip("/"))
        if day <= f"{LOGS}{today}/" and _has_command(samples):
            break
    return survey


def _by_writer(store: Store, day: str) -> dict[NodeId, list[str]]:
    """Return the names of a day's log objects by node, the oldest first."""
    names: dict[NodeId, list[str]] = {}
    for name in store.names(day):
        if (log := parse_log_name(name)) is not None:
            names.setdefault(log.node, []).append(name)
    return names


def _samples_of_writer(cluster: str, store: Store, names: list[str]) -> list[Sample]:
    """Sample a node's last objects of a day, back to one with a command, and its first, which reports all idle shards."""
    samples: list[Sample] = []
    for name in reversed(names[1:][-OBJECTS_PER_WRITER_MAX:]):
        samples += _read_samples(cluster, store, name)
        if _has_command(samples):
            break
    return samples + _read_samples(cluster, store, names[0])


def _read_samples(cluster: str, store: Store, name: str) -> list[Sample]:
    try:
        return [sample for piece in decode_log(name, store.read(name), cluster) for sample in _samples(piece)]
    except (ArchiveDamaged, StorageDamaged):
        return []


def _samples(piece: Piece) -> Iterator[Sample]:
    """Yield a part's last entries, back to one with a timestamp. An empty part yields the index that it reports."""
    part, runs = piece
    if not runs:
        yield Sample(part.shard, part.lineage, part.last, None)
    for run in reversed(runs):
        for index, payload in reversed(list(enumerate(run.payloads, run.first_index))):
            fingerprint = fingerprint_of(run.term, payload)
            yield Sample(part.shard, part.lineage, LogIndex(index), fingerprint)
            if fingerprint.at_ms:
                return


def _has_command(samples: list[Sample]) -> bool:
    return any(sample.fingerprint and sample.fingerprint.at_ms for sample in samples)
