"""One node's file task and file store, without a cluster. Its replicas are stubs, and the test plays its peers."""

import hashlib

from cluster.node.core.files.task import FilesTask
from cluster.shard.files.state import Files
from cluster.shard.files.uploads import Uploads
from cluster.shard.messages.files import Hold
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.shard.storage.files import PART_BYTES, StoredFile, part_count
from cluster.shard.storage.memory import MemoryEngine
from tests.node.core.snapshot.stubs import Stub, make_context, make_replica, take_sent

HOLD_MS = 50_000
NAME = ("album", "a")


def hash_of(data):
    return hashlib.sha256(data).hexdigest()


def part_of(data, number):
    return data[number * PART_BYTES : (number + 1) * PART_BYTES]


def hold_of(data, until_ms=1_000, upload="u"):
    return Hold(upload, *NAME, "alice", hash_of(data), len(data), until_ms)


class FileNode:
    """Node n1, whose clocks all show the time that the test passes. It fetches one chunk per second."""

    def __init__(self):
        self.engine, self.context = MemoryEngine(), make_context()
        self.context.clocks = Stub(wall_ms=lambda now_ms: now_ms, time_of=lambda replica, now_ms: now_ms)
        self.turn, self.is_unsettled = self.context.turn, False
        self.start()

    def start(self):
        self.files = Files(self.engine, self.engine.batches_written, HOLD_MS)
        self.uploads = Uploads(self.files)
        self.task = FilesTask(self.context, self.files, self.uploads, lambda: self.is_unsettled, PART_BYTES, 0)

    def add_replica(self, shard=1, *referenced, leads=False):
        """Add a replica whose documents reference these contents."""
        named = {hash_of(data): len(data) for data in referenced}

        def list_files(after, limit):
            page = [hash for hash in sorted(named) if hash.encode() > after][:limit]
            return {hash: named[hash] for hash in page}, page[-1].encode() if len(page) == limit else b""

        stored = Stub(names_file=named.__contains__, named_files=list_files, leaving=None, partial=None, lacking=None)
        replica = make_replica(shard, stored=stored, leads=leads, leader_node="n2", applied=7, applied_ms=0, proposed=[])
        replica.raft.last_index, replica.wants_snapshot = 7, False
        replica.proposer = Stub(propose_time=lambda now_ms, time_ms, turn: replica.proposed.append(time_ms))
        self.context.replicas[shard] = replica
        return replica

    def store(self, data):
        """Store a complete file, and return its hash."""
        receipt = self.files.new_receipt()
        for number in range(part_count(len(data))):
            self.files.store.put_part(self.turn.batch, receipt, number, part_of(data, number))
        self.files.complete(hash_of(data), StoredFile(receipt, len(data)), self.turn.batch)
        self.end_turn()
        return hash_of(data)

    def corrupt_metadata(self, hash):
        self.engine.corrupt(Family.BUNDLES, keys.file_whole(hash), b"rotten")

    def end_turn(self):
        """Write the batch, and return the messages."""
        self.files.store.clear_pending()
        self.engine.write(self.turn.batch)
        self.turn.batch.clear()
        return take_sent(self.turn)

    def tick(self, now_ms):
        self.task.tick(now_ms)
        return self.end_turn()

    def count_rows(self, prefix=b""):
        return len(list(self.engine.scan(Family.BUNDLES, prefix, keys.after_prefix(prefix) if prefix else b"\xff" * 64)))
