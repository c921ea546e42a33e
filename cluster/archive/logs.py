"""Objects with log entries. One object has parts of many shards: everything that a node shipped at one time.

After a recovery without a majority, the same indexes can hold other entries. So each **line** of a shard
(`cluster.raft.lineage`) has its own entries and its own bases.

Parts may overlap, because a new leader does not know exactly how far the last one got. Then their entries are equal.

A part without entries says that the archive has those up to `last`. Leaders tell this of all their shards now and then. So
whoever reads back a day or two knows what there is to be found of each shard, however long it has been idle.
"""

from __future__ import annotations

import msgspec
from msgspec import Struct

from cluster.archive.objects import FORMAT, FORMAT_MIN, index_of, seal, unseal
from cluster.errors import ArchiveDamaged
from cluster.ids import LogIndex, ShardId
from cluster.raft.lineage import Lineage
from cluster.raft.messages import Run

_encode_runs = msgspec.msgpack.Encoder().encode
_decode_runs = msgspec.msgpack.Decoder(list[Run]).decode


class LogPart(Struct, frozen=True, array_like=True):
    """Entries first..last of a shard, all committed. Configurations are left out: their payloads are empty, as those of a new
    leader's own entries.

    recovered, lines: the shard's lineage, as in its configuration. Documents change their epochs at its forks, so a replay must
    know them.
    """

    shard: ShardId
    recovered: tuple[LogIndex, ...]
    first: LogIndex
    last: LogIndex
    lines: tuple[int, ...] = ()

    @property
    def lineage(self) -> Lineage:
        """The history that this belongs to."""
        return Lineage(self.recovered, self.lines)

    @property
    def line(self) -> int:
        """Which line of the shard this belongs to."""
        return self.lineage.line


Piece = tuple[LogPart, list[Run]]


def part_of(shard: ShardId, lineage: Lineage, first: LogIndex, last: LogIndex) -> LogPart:
    """The part with these entries of a history."""
    return LogPart(shard, lineage.forks, first, last, lineage.lines)


def encode_log(cluster: str, semantics: int, pieces: list[Piece]) -> bytes:
    """The bytes of an object with log entries. Each part has a frame of its own."""
    parts = [part for part, _ in pieces]
    version = FORMAT if any(part.lines for part in parts) else FORMAT_MIN
    return seal(cluster, semantics, parts, [_encode_runs(runs) for _, runs in pieces], version=version)


def decode_log(name: str, body: bytes, cluster: str) -> list[Piece]:
    """Raises ArchiveDamaged, which names the object, unless each part has exactly the entries that it says."""
    parts, frames = unseal(name, body, cluster, list[LogPart])
    pieces = []
    for part, frame in zip(parts, frames, strict=True):
        try:
            runs = _decode_runs(frame)
        except msgspec.DecodeError as error:
            raise ArchiveDamaged(f"{name}, shard {part.shard}: {error}", object=name) from error
        after = part.first - 1
        for run in runs:
            if run.first_index != after + 1 or not run.payloads:
                raise ArchiveDamaged(f"{name}, shard {part.shard}: entry {after + 1} is missing", object=name)
            after = run.last_index
        if after != part.last:
            raise ArchiveDamaged(f"{name}, shard {part.shard}: it ends at entry {after}, not {part.last}", object=name)
        pieces.append((part, runs))
    return pieces


def decode_parts(name: str, start: bytes, cluster: str) -> list[LogPart]:
    """The parts of an object of which only the first bytes were read. Raises ArchiveDamaged, also if these are too few."""
    return index_of(name, start, cluster, list[LogPart])
