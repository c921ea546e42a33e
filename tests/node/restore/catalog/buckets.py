"""A bucket with generated archive objects."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime

from cluster.ids import DocumentId, LogIndex, NodeId, ShardId, Term
from cluster.node.restore.catalog.catalog import Archive, Catalog, read_catalog
from cluster.node.restore.catalog.source import RestoreSource
from cluster.raft.messages import Run
from cluster.shard.archive.bases import BaseEnd, encode_end, encode_records
from cluster.shard.archive.logs import LogPart, encode_log
from cluster.shard.archive.names import BaseName, log_name
from cluster.shard.archive.objects import ObjectGone
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import Entry, encode_entry

CLUSTER = "00ff"
DAY_MS = 24 * 3600 * 1000
NOON_MS = int(datetime(2026, 5, 4, 12, tzinfo=UTC).timestamp() * 1000)
RECORD = LiveDocument(DocumentId("space", "a")).record()


class Bucket:
    """An archive that a test writes. read: the names of all objects that were read."""

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.was_read: list[str] = []
        self._logs: Counter[str] = Counter()
        self._bases = 0

    def names(self, prefix: str) -> list[str]:
        return sorted(name for name in self.objects if name.startswith(prefix))

    def read(self, name: str) -> bytes:
        self.was_read.append(name)
        if name not in self.objects:
            raise ObjectGone(f"{name} is not in the archive", object=name)
        return self.objects[name]

    def log(self, first: int, last: int, shard: int = 1, recovered: tuple[int, ...] = (), day: int = 0, **more: object) -> str:
        """Add an object with entries of a shard. more: `payload` of all of them, `cluster`, `node`, `timelines`, `term`."""
        now_ms = NOON_MS + day * DAY_MS
        payload = more.get("payload", encode_entry(Entry(1, now_ms, bytes(32), [])))
        runs = [Run(LogIndex(first), Term(more.get("term", 1)), [payload] * (last - first + 1))] if last >= first else []  # type: ignore[list-item]
        part = LogPart(
            ShardId(shard), tuple(map(LogIndex, recovered)), LogIndex(first), LogIndex(last), more.get("timelines", ())
        )
        node = str(more.get("node", "n1"))
        self._logs[node] += 1
        name = log_name(now_ms, NodeId(node), 1, self._logs[node])
        self.objects[name] = encode_log(str(more.get("cluster", CLUSTER)), 1, [(part, runs)])
        return name

    def base(
        self,
        point: int,
        through: int,
        shard: int = 1,
        recovered: tuple[int, ...] = (),
        day: int = 0,
        ends: int = HASH_SPACE,
        timelines: tuple[int, ...] = (),
    ) -> BaseName:
        """Add a base with one object."""
        self._bases += 1
        name = BaseName(
            ShardId(shard), timelines[-1] if timelines else len(recovered), LogIndex(point), NodeId("n1"), 1, self._bases
        )
        now_ms = NOON_MS + day * DAY_MS
        end = BaseEnd(1, Term(1), LogIndex(through), now_ms, 0, ends, tuple(map(LogIndex, recovered)), lines=timelines)
        self.objects[name.records(0)] = encode_records(CLUSTER, 1, name, 0, [(b"space\0a", RECORD)])
        self.objects[name.end] = encode_end(CLUSTER, 1, name, end)
        return name

    def catalog(self) -> Catalog:
        return read_catalog(Archive(self, CLUSTER))

    def source(self, shard: int = 1) -> RestoreSource:
        found, missing = self.catalog().sources()
        assert ShardId(shard) in found, missing
        return found[ShardId(shard)]

    def missing(self, shard: int = 1) -> str:
        return self.catalog().sources()[1][ShardId(shard)]


class Folder(Bucket):
    """The methods of `ObjectStore` that retention uses."""

    def folders(self, folder: str) -> list[str]:
        return sorted({folder + name.removeprefix(folder).partition("/")[0] + "/" for name in self.names(folder)})

    def pages(self, prefix: str) -> list[list[str]]:
        return [self.names(prefix)]

    def start(self, name: str, size: int) -> bytes:
        return self.read(name)[:size]
