"""A survey of an archive: which nodes have written to it, and the entries that they shipped last.

It is the evidence by which a node tells whether the archive holds its own history (`cluster.core.archiving.ownership`).
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from cluster.archive.logs import Piece, decode_log
from cluster.archive.names import IDENTITY, LOGS, NODES, parse_log_name
from cluster.archive.objects import Store, unseal
from cluster.errors import ArchiveDamaged, StorageDamaged
from cluster.ids import LogIndex, NodeId, ShardId, Term
from cluster.raft.lineage import Lineage
from cluster.shard.model.entries import SPLIT_MARK, entry_time_ms

OBJECTS_PER_WRITER_MAX: Final = 16
"""Log objects of one node and day that are read to find a command. Elections and idle shards produce objects without any."""


class Fingerprint(NamedTuple):
    """Tells apart the entries that two histories have at one index. Their terms alone may be equal, and an isolation changes
    the payload of an archived entry. at_ms: the entry's time; 0 if it has none.
    """

    term: Term
    at_ms: int


class Sample(NamedTuple):
    """An archived entry. fingerprint: None if a roll call only says that the archive has it."""

    shard: ShardId
    lineage: Lineage
    entry: LogIndex
    fingerprint: Fingerprint | None


class Survey(NamedTuple):
    """directories: the id of each introduced node's data directory. writers: the nodes that shipped the samples.
    days: the newest day on which each shard was sampled.
    """

    directories: dict[NodeId, bytes]
    writers: set[NodeId]
    samples: list[Sample]
    days: dict[ShardId, str]


def fingerprint_of(term: Term, payload: bytes) -> Fingerprint:
    """The fingerprint of an entry. Raises StorageDamaged."""
    return Fingerprint(term, entry_time_ms(payload) if payload and payload[0] != SPLIT_MARK else 0)


def take_survey(cluster: str, today: str, store: Store) -> Survey:
    """Read the introductions, and each node's first and last log objects of the newest day with commands.

    Raises Unavailable. A damaged object proves nothing, and is skipped. today: a later day comes from a wrong clock, and
    may hide newer objects.
    """
    survey = Survey({}, set(), [], {})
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
    """The names of a day's log objects, oldest first."""
    names: dict[NodeId, list[str]] = {}
    for name in store.names(day):
        if (log := parse_log_name(name)) is not None:
            names.setdefault(log.node, []).append(name)
    return names


def _samples_of_writer(cluster: str, store: Store, names: list[str]) -> list[Sample]:
    """Samples of a node's last objects of a day, back to one with a command, and of its first, which has a roll call."""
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
    """The last entries of a part, back to one with a time. A part without entries gives the one that it names."""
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
