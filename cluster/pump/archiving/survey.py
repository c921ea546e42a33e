"""A survey of an archive: which nodes have written to it, and the entries that they shipped last.

It is the evidence by which a node tells whether the archive holds its own history (`cluster.pump.archiving.ownership`).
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
    """An archived entry."""

    shard: ShardId
    lineage: Lineage
    entry: LogIndex
    fingerprint: Fingerprint


class Survey(NamedTuple):
    """directories: the id of each introduced node's data directory. writers: the nodes that shipped the samples."""

    directories: dict[NodeId, bytes]
    writers: set[NodeId]
    samples: list[Sample]


def fingerprint_of(term: Term, payload: bytes) -> Fingerprint:
    """The fingerprint of an entry. Raises StorageDamaged."""
    return Fingerprint(term, entry_time_ms(payload) if payload and payload[0] != SPLIT_MARK else 0)


def take_survey(cluster: str, today: str, store: Store) -> Survey:
    """Read the introductions, and each node's last log objects of the newest day with commands. Raises Unavailable.

    A damaged object proves nothing, and is skipped. today: a later day comes from a wrong clock, and may hide newer objects.
    """
    survey = Survey({}, set(), [])
    for name in store.names(NODES):
        if name != IDENTITY:
            with suppress(ArchiveDamaged):
                survey.directories[NodeId(name.removeprefix(NODES))] = unseal(name, store.read(name), cluster, bytes)[0]
    for day in reversed(store.folders(LOGS)):
        samples: list[Sample] = []
        for writer, names in _by_writer(store, day).items():
            survey.writers.add(writer)
            samples += _last_samples(cluster, store, names)
        survey.samples.extend(samples)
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


def _last_samples(cluster: str, store: Store, names: list[str]) -> list[Sample]:
    """Samples of the last of these objects, back to one with a command."""
    samples: list[Sample] = []
    for name in reversed(names[-OBJECTS_PER_WRITER_MAX:]):
        with suppress(ArchiveDamaged, StorageDamaged):
            samples += [sample for piece in decode_log(name, store.read(name), cluster) for sample in _samples(piece)]
        if _has_command(samples):
            break
    return samples


def _samples(piece: Piece) -> Iterator[Sample]:
    """The last entries of a part, back to one with a time."""
    part, runs = piece
    for run in reversed(runs):
        for index, payload in reversed(list(enumerate(run.payloads, run.first_index))):
            fingerprint = fingerprint_of(run.term, payload)
            yield Sample(part.shard, part.lineage, LogIndex(index), fingerprint)
            if fingerprint.at_ms:
                return


def _has_command(samples: list[Sample]) -> bool:
    return any(sample.fingerprint.at_ms for sample in samples)
