"""The format of log objects. One object holds everything that a node shipped at one time, with a part for each shard.

After a quorum recovery or a restore, an index can hold a different entry than before. Each of them therefore begins a new
**timeline** (`cluster.raft.lineage`), which has its own entries and bases.

Parts may overlap, because a new leader does not know exactly how much its predecessor shipped. Overlapping entries are equal.

An empty part is a progress marker: it reports that the entries up to `last` are archived. Leaders write one for each shard
periodically, so reading the last day or two reveals the end of every shard's log, however long the shard has been idle.
"""

from __future__ import annotations

import msgspec
from msgspec import Struct

from cluster.errors import ArchiveDamaged
from cluster.ids import LogIndex, ShardId
from cluster.raft.lineage import Lineage
from cluster.raft.messages import Run
from cluster.shard.archive.objects import FORMAT, FORMAT_MIN, index_of, seal, unseal

_encode_runs = msgspec.msgpack.Encoder().encode
_decode_runs = msgspec.msgpack.Decoder(list[Run]).decode


class LogPart(Struct, frozen=True, array_like=True):
    """The header for one shard's committed entries, `first` to `last`, in an archived log object.

    Configuration entries are archived with an empty payload, like a new leader's no-op entry.

    recovered, lines: the shard's lineage, as in its Raft configuration. Replay needs the lineage, because documents enter a new
    epoch wherever a new timeline begins.
    inherited: the index up to which the timeline is known to equal its parent; None in an empty part, or if the
    timeline has no number.
    """

    shard: ShardId
    recovered: tuple[LogIndex, ...]
    first: LogIndex
    last: LogIndex
    lines: tuple[int, ...] = ()
    inherited: LogIndex | None = None

    @property
    def lineage(self) -> Lineage:
        """The lineage of the history to which the entries belong."""
        return Lineage(self.recovered, self.lines)

    @property
    def timeline(self) -> int:
        """The timeline to which the entries belong."""
        return self.lineage.timeline


Piece = tuple[LogPart, list[Run]]


def part_of(shard: ShardId, lineage: Lineage, first: LogIndex, last: LogIndex, inherited: LogIndex | None = None) -> LogPart:
    """Build the header for a range of entries."""
    return LogPart(shard, lineage.forks, first, last, lineage.timelines, inherited if lineage.timelines else None)


def encode_log(cluster: str, semantics: int, pieces: list[Piece]) -> bytes:
    """Encode a log object, with one frame for each part."""
    parts = [part for part, _ in pieces]
    version = FORMAT if any(part.lines for part in parts) else FORMAT_MIN
    return seal(cluster, semantics, parts, [_encode_runs(runs) for _, runs in pieces], version=version)


def decode_log(name: str, body: bytes, cluster: str) -> list[Piece]:
    """Decode a log object. Raises ArchiveDamaged unless each part has exactly the entries that its header declares."""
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
            raise ArchiveDamaged(
                f"{name}, shard {part.shard}: the log ends at entry {after} instead of {part.last}", object=name
            )
        pieces.append((part, runs))
    return pieces


def decode_parts(name: str, start: bytes, cluster: str) -> list[LogPart]:
    """Decode the part headers from the first bytes of a log object. Raises ArchiveDamaged if they are corrupt or too few."""
    return index_of(name, start, cluster, list[LogPart])
