"""A stub of one node and its replicas, for testing the archiving tasks one at a time.

The queues, the file store and the history store are real. A test sets the state of a replica directly, and decides which
requests to the object store hang or fail. Time jumps to the task's own deadline, so no other timer hides a missing wake-up.
"""

from __future__ import annotations

import hashlib
import math
from itertools import count, groupby
from types import SimpleNamespace

import msgspec

from cluster.documents.runtime import Code
from cluster.errors import ArchiveDamaged, StorageDamaged, Unavailable
from cluster.foundation.session.table import StoredTable
from cluster.ids import DocumentId
from cluster.node.core.archiving.downloads import Downloads
from cluster.node.core.archiving.uploads import Uploads
from cluster.raft.messages import Configuration, Run
from cluster.shard.archive.names import pack_name
from cluster.shard.archive.objects import Upload
from cluster.shard.archive.packs import Pack, encode_pack
from cluster.shard.archive_progress import ArchiveProgress, Backlog, LogHold
from cluster.shard.files.state import Files
from cluster.shard.log_size import LogSize
from cluster.shard.map.hashing import key_hash
from cluster.shard.map.map import bootstrap
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.document import RECORD_FORMAT, STUB_FORMAT, DocumentCheckpoint
from cluster.shard.model.entries import (
    CHAIN_MARK_BYTES,
    SEMANTICS,
    CommandKind,
    Entry,
    HistoryRow,
    LogCommand,
    encode_entry,
    encode_row,
)
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.unready import UnreadyDocuments
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.files import PART_BYTES, StoredFile
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.keys import checkpoint_name
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.system.program import SYSTEM_CODE
from tests.node.core.archiving.store import Store
from tests.shard.stand_ins import with_real

CLUSTER = "c1"
START_MS = 1_700_006_400_000
"""The wall-clock time at which a node starts: midnight on 2023-11-15."""
CHAIN = b"c" * 32
SPLIT = b"\0split"
SHARD_MAP = bootstrap(["n1"], 2, 1)


def make_command(kind=CommandKind.SEND, key="a", channel="", code=SYSTEM_CODE):
    return LogCommand(kind, "s", key, channel, b"", "", b"", 0, 0, code)


def make_entry(*commands, at_ms=START_MS):
    return encode_entry(Entry(SEMANTICS, at_ms, b"", list(commands)))


def make_row(*, at_ms=START_MS, before=b"", after=CHAIN[:CHAIN_MARK_BYTES], command=None, entry=1, size=0):
    return encode_row(HistoryRow(entry, at_ms, bytes(size), [0], [command or make_command()], [Code.OK], [], [], before, after))


def make_checkpoint(**fields):
    form = STUB_FORMAT if fields.get("pack") else RECORD_FORMAT
    plain = DocumentCheckpoint(form, 1, 1, 1, True, "", SYSTEM_CODE, b"", StoredTable(), CHAIN)
    return msgspec.msgpack.encode(msgspec.structs.replace(plain, **fields))


def name_checkpoint(key):
    return checkpoint_name(DocumentId("s", key))


def find_key(shard):
    """Return a key that the shard map assigns to a shard."""
    return next(key for key in map(str, count()) if SHARD_MAP.shard_of("s", key) == shard)


class Raft:
    """A log. damaged: the unreadable indexes. entries_max: the most entries that one read returns."""

    def __init__(self):
        self.term, self.commit_index, self.snapshot = 1, 0, SimpleNamespace(index=0)
        self.configuration = Configuration((1, 2, 3), places=((1, "n1"), (2, "n2"), (3, "n3")))
        self.log, self.damaged, self.entries_max = [], set(), 1_000

    @property
    def last_index(self):
        return len(self.log)

    def term_of(self, index):
        assert self.snapshot.index <= index <= self.last_index
        return self.log[index - 1][0] if index else 0

    def entries(self, first, last, bytes_max):
        assert self.snapshot.index < first <= last <= self.last_index
        indexes = range(first, last + 1)[: self.entries_max]
        if self.damaged.intersection(indexes):
            raise StorageDamaged("a corrupt entry")
        terms = [(term, list(group)) for term, group in groupby(indexes, self.term_of)]
        return [Run(group[0], term, [self.log[index - 1][1] for index in group]) for term, group in terms]

    def configure(self, **fields):
        self.configuration = msgspec.structs.replace(self.configuration, **fields)


class Cache(dict):
    """The documents in memory, by key. A value that is an exception is raised."""

    def __init__(self, interval):
        self.interval, self.generation, self.written_through, self.newest_saved = interval, 0, 0, 0
        self.wanted, self.offloading, self.held, self.parked, self.busy = {}, {}, {}, {}, {}
        self.doubts, self.purged = SimpleNamespace(documents={}), SimpleNamespace(through=0, changed=0, erased={}, floors={})
        self.oldest_missed = float("inf")

    def owns(self, space, key):
        return self.interval[0] <= key_hash(space, key) < self.interval[1]

    def floor(self, space):
        return self.purged

    def peek(self, space, key):
        if isinstance(live := self.get(key), Exception):
            raise live
        return live

    find_even_if_cold = peek_metadata = peek
    is_readable = DocumentCache.is_readable
    take_wanted = DocumentCache.take_wanted
    is_occupied = UnreadyDocuments.is_occupied

    @property
    def unready(self):
        return self


class Stored:
    """A shard's data on disk. files: the hashes that its documents reference. damaged: the names of the reads that fail."""

    def __init__(self, history):
        self.history, self.checkpoints, self.files, self.damaged, self.progress = history, {}, [], set(), ArchiveProgress()

    def read(self, generation, after, limit_bytes):
        """Return one checkpoint, so that every scan takes several reads."""
        if "checkpoints" in self.damaged:
            raise StorageDamaged("a corrupt checkpoint")
        return sorted(each for each in self.checkpoints.items() if each[0] > after)[:1]

    def named_files(self, after, limit):
        if "files" in self.damaged:
            raise StorageDamaged("a corrupt reference")
        page = sorted(hash for hash in self.files if hash.encode() > after)[:limit]
        return dict.fromkeys(page, 1), page[-1].encode() if page and len(page) == limit else b""

    def names_file(self, hash):
        return hash in self.files

    def read_archive_progress(self):
        return self.progress

    def note_archived(self, progress, batch):
        self.progress = progress


class ColdQueue:
    """A record of what a leader's `ColdStorageQueue` is asked to do, by key."""

    def __init__(self):
        self.commands, self.coming, self.retried, self.failed = [], set(), [], {}

    def brings(self, name):
        return name[1] in self.coming

    def propose(self, commands):
        assert commands
        self.commands += commands

    def withdraw(self):
        commands, self.commands = self.commands, []
        return [(command.space, command.key) for command in commands]

    def retry(self, names):
        self.retried += [key for _, key in names]

    def fail(self, names, error, turn):
        self.failed |= {key: error for _, key in names}


class Replica:
    """A healthy leader. unsaved: how many more calls of `save_some` it needs. faults: the corruption reported to it."""

    def __init__(self, shard, engine):
        self.id, self.leader_node, self.time_ms = shard, "n1", START_MS
        self.serves, self.is_member, self.incomplete = True, True, False
        self.applied = self.settled = self.commands_run = self.unsaved = 0
        self.raft, self.log_size, self.faults = Raft(), LogSize(0, 1), []
        self.cache = Cache((SHARD_MAP.shard(shard).start, SHARD_MAP.shard(shard).end) if shard <= 2 else (0, 0))
        self.stored, self.archive = Stored(HistoryStore(engine, shard)), LogHold(ArchiveProgress(), Backlog())

        with_real(self, "hold_for_archive")
        self.health = SimpleNamespace(may_propose=True, may_lead=True)
        self.request_tracker = SimpleNamespace(led_term=1)
        self.isolations = SimpleNamespace(unsafe_at=0, for_archive=lambda run: run)
        self.fanout = SimpleNamespace(shows=lambda name: False)
        self.reader = SimpleNamespace(totals=None)
        self.proposer = SimpleNamespace(proposals=SimpleNamespace(clearances=None))
        self.cold = ColdQueue()
        self.leader_tasks = SimpleNamespace(find=lambda kind: self.cold, get=lambda kind: self.cold)
        self.services = SimpleNamespace(programs={SYSTEM_CODE: SimpleNamespace(load=lambda document, state: None)})

    @property
    def progress(self):
        return self.archive.archived

    def set_progress(self, **fields):
        self.archive.archived = msgspec.structs.replace(self.archive.archived, **fields)

    def commit(self, *payloads):
        for payload in payloads:
            self.raft.log.append((self.raft.term, payload))
            self.applied = self.settled = self.raft.commit_index = self.raft.last_index
            self.commands_run += 1
            size = self.log_size.add(self.applied, len(payload))
            if self.archive is not None:
                self.archive.grew(self.applied, size)

    def elect(self):
        self.request_tracker.led_term = self.raft.term = self.raft.term + 1

    def put(self, key, **fields):
        body = self.stored.checkpoints[name_checkpoint(key)] = make_checkpoint(**fields)
        return body

    def save_some(self, point, turn):
        self.unsaved = max(0, self.unsaved - 1)
        return not self.unsaved

    def found_unreadable(self, why, turn):
        self.faults.append(why)

    silence = found_unreadable


class Node:
    """The `CoreContext` of the node n1, which is connected to n2 but not to n3.

    hangs: the names for which the store does not respond yet.
    asked: the name of every request to the store, in order.
    is_late: whether every time slice has expired.
    sent, changed: the items sent to peers, and the shards passed to `replica_changed`.
    """

    def __init__(self, *shards):
        self.node, self.cluster_id, self.connected = "n1", bytes.fromhex(CLUSTER), {"n1", "n2"}
        self.now_ms, self.is_late, self.sent, self.changed = 0.0, False, [], []
        self.engine = MemoryEngine()
        self.files, self.bundles = Files(self.engine), {}
        self.replicas = {shard: Replica(shard, self.engine) for shard in shards}

        self.metadata = SimpleNamespace(log_version=SEMANTICS, codes=set(), current=ClusterMetadata(1, SHARD_MAP.state))
        self.routing, self.programs = SimpleNamespace(map=SHARD_MAP), SimpleNamespace(missing=set())
        self.liveness, self.schedule = SimpleNamespace(store_id=b"disk", silent=set()), SimpleNamespace(ready={})
        self.turn = SimpleNamespace(batch=Batch(), send_now=lambda peer, item: self.sent.append((peer, item)))
        self.clocks = SimpleNamespace(stamp=lambda replica, wall_ms: wall_ms, time_of=lambda _, now_ms: START_MS + int(now_ms))
        self.clocks.wall_ms = self.clocks.read_ms = lambda now_ms: START_MS + int(now_ms)

        self.uploads, self.downloads, self.store, self.origins = Uploads(), Downloads(), Store(None), {}
        self.asked, self.in_flight, self.hangs = [], [], lambda name: False
        self.drive(SimpleNamespace(deadline_ms=math.inf), lambda: None)

    def slice(self):
        return lambda: self.is_late

    def replica_changed(self, replica, now_ms):
        self.changed.append(replica.id)

    def drive(self, task, tick=None):
        """Make `task` the one that takes turns, and return it."""
        self._task, self._tick = task, tick or (lambda: task.tick(self.now_ms, self.slice()))
        return task

    def tick(self):
        """Take one turn."""
        self._tick()
        self.flush()

    def flush(self):
        self.engine.write(self.turn.batch)
        self.turn.batch = Batch()
        self.files.store.clear_pending()

    def run(self, duration_ms=0.0):
        """Take a turn, and then only those that the task asks for. The store responds at once."""
        ends_ms = self.now_ms + duration_ms
        self.tick()
        for _ in range(3_000):
            if self.serve():
                continue
            if self._task.deadline_ms <= self.now_ms or getattr(self._task, "busy", False):
                self.tick()
            elif self.now_ms < ends_ms:
                self.now_ms = min(ends_ms, self._task.deadline_ms)
            else:
                return
        raise AssertionError("the task never becomes idle")

    def serve(self):
        """Complete the requests that do not hang. Returns whether there were any."""
        taken = [*self.uploads.take(), *self.downloads.take()]
        self.asked += [request.name for request in taken]
        due = [request for request in self.in_flight + taken if not self.hangs(request.name)]
        self.in_flight = [request for request in self.in_flight + taken if self.hangs(request.name)]
        for request in due:
            if not isinstance(request, Upload):
                self.downloads.deliver(request, self._read(request), self.now_ms)
            elif self.store.refuses(request.name):
                self.uploads.on_failed(request.name, "away", self.now_ms)
            elif self.store.objects.setdefault(request.name, body := request.encode()) == body:
                self.uploads.on_stored(request.name, self.now_ms)
            else:
                self.uploads.taken_by_another(request.name)
        self.flush()
        return bool(due)

    def _read(self, download):
        if self.store.unreadable(download.name):
            return Unavailable("away")
        try:
            return download.read(self.store if download.cluster is None else self.origins[download.cluster])
        except (ArchiveDamaged, Unavailable) as error:
            return type(error)(error.message)

    def hang(self, *parts):
        """Let the requests hang whose names contain one of these strings, and no others."""
        self.hangs = lambda name: any(part in name for part in parts)

    def fail_reads(self, *parts):
        """Let the reads fail whose names contain one of these strings, and no others."""
        self.store.unreadable = lambda name: any(part in name for part in parts)

    def take_asked(self, prefix=""):
        """Return the requests under a prefix since the last call."""
        asked, self.asked = self.asked, []
        return [name for name in asked if name.startswith(prefix)]

    def put_file(self, data, *, archived=False):
        """Store a large file on this node, and return its hash."""
        hash, receipt = hashlib.sha256(data).hexdigest(), self.files.new_receipt()
        for number, part in enumerate(cut_into_parts(data)):
            self.files.store.put_part(self.turn.batch, receipt, number, part)
        self.files.complete(hash, StoredFile(receipt, len(data), archived), self.turn.batch)
        self.flush()
        return hash

    def put_row(self, replica, key, position, body, count=1):
        replica.stored.history.append(self.turn.batch, DocumentId("s", key), *position, count, body)
        self.flush()

    def put_pack(self, number, records=(), rows=(), at_ms=START_MS):
        """Put a pack into the archive, and return its name."""
        pack = Pack(list(records), list(rows))
        name = pack_name(at_ms, "n1", 1, number, pack.digest)
        self.store.objects[name] = encode_pack(CLUSTER, SEMANTICS, name, pack)
        return name

    def corrupt_history(self):
        for key, _ in self.engine.scan(Family.HISTORY, b"", b"\xff" * 8):
            self.engine.corrupt(Family.HISTORY, key, b"corrupt")


def cut_into_parts(data):
    return [data[at : at + PART_BYTES] for at in range(0, len(data), PART_BYTES)]
