"""A bank whose accounts span several shards."""

from __future__ import annotations

import math

from msgspec.structs import replace

from cluster.foundation.session.operations import Kind
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.catalog.source import LogSegment
from cluster.node.restore.restore import plan_restore
from cluster.shard.archive.logs import decode_log, encode_log
from cluster.shard.archive.names import LOGS
from cluster.shard.map.hashing import key_hash
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.archiving.store import Store
from tests.node.core.clients.purses import SPACE, Purses
from tests.node.restore.archives import forget_bases
from tests.node.restore.restored import restored


class Bank(Purses):
    """Purses with an archive. a, b: two keys in different shards."""

    def __init__(self, every_ms=100, base_commands=1_000_000, **options) -> None:
        super().__init__(core=CoreConfig(archive=ArchiveConfig(every_ms=every_ms, base_commands=base_commands)), **options)
        self.store = Store(self.world)
        self.a, self.b = self.apart()

    def open(self, *keys):
        for key in keys:
            self.ask(Kind.CREATE, key)
        self.store.run(1_500)
        return self

    def archived(self, key) -> int:
        """The last entry of the document's shard, once the archive has everything."""
        self.store.run(500)
        return max(self.store.entries(self.shard_of(key)))

    def lose_after(self, shard, last) -> None:
        """Remove the later entries and bases of a shard from the archive."""
        self.keep_entries(shard, 1, last)
        forget_bases(self.store, shard, last)

    def keep_entries(self, shard, first, last=math.inf) -> None:
        """Remove all other entries of a shard from the archive."""
        for name in self.store.names(LOGS):
            pieces = []
            for part, runs in decode_log(name, self.store.objects[name], ""):
                kept = LogSegment(max(first, part.first), min(last, part.last), name, part.shard, part.timeline)
                if part.shard != shard:
                    pieces.append((part, runs))
                elif kept.first <= kept.last:
                    pieces.append((replace(part, first=kept.first, last=kept.last), kept.cut([(part, runs)])))
            self.store.objects[name] = encode_log("", 1, pieces)

    def split(self, key):
        """Split the shard of a document so that the document moves. Returns the parent and the child."""
        parent = self.shard_of(key)
        self.world.tell_system("split", {"shard": parent, "at": key_hash(SPACE, key)})
        while self.shard_of(key) == parent:
            self.store.run(50)
        return parent, self.shard_of(key)

    def plan(self, at_ms=math.inf, **options):
        return plan_restore(Archive(self.store, ""), at_ms, **options)

    def restored(self, at_ms=math.inf, **options) -> Purses:
        after = Purses.__new__(Purses)
        after.world = restored(self.store, at_ms=at_ms, loader=lambda node: AnyLoader(), **options)
        after.client = after.world.client()
        return after
