"""One replica's documents and stored state on an in-memory engine, with shortcuts for writes, restarts and corruption."""

from contextlib import contextmanager

from cluster.ids import DocumentId
from cluster.shard.map.hashing import key_hash
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.persistence.snapshot import StoredShard
from cluster.shard.storage.log import ShardLog
from tests.shard.parts import SHARD, Parts

KEYS = sorted("abcdef", key=lambda key: key_hash("tally", key))
"""Some keys in the order of their hashes."""
HASHES = [key_hash("tally", key) for key in KEYS]


def name(key):
    return DocumentId("tally", key)


class Disk(Parts):
    """A replica without Raft, whose first entry has created the tallies with these keys."""

    def __init__(self, keys=(), **options):
        super().__init__(**options)
        self.log = ShardLog.open(self.engine, SHARD)
        self.stored = StoredShard(self.records, self.history, self.log, self.cache, self.programs, self.files)
        if keys:
            self.apply(*map(self.create, keys))

    @contextmanager
    def turn(self):
        yield (turn := ReadyBuilder())
        self.write(turn)

    @contextmanager
    def batch(self):
        with self.turn() as turn:
            yield turn.batch

    def restart(self):
        return Disk(engine=self.engine)

    def change(self, keys):
        """Apply one entry for each key, and leave the documents unsaved."""
        for key in keys:
            self.apply(self.add(key, 1))

    def list_unsaved(self):
        return sorted(key for _, key in self.cache.unsaved)

    def corrupt(self, family, is_wanted):
        """Corrupt the values whose key and value satisfy `is_wanted`."""
        for key, value in list(self.engine.scan(family, b"", b"\xff" * 16)):
            if is_wanted(key, value):
                self.engine.corrupt(family, key, value + b"!")
