"""Tests that the work of every sliced task is proportional to its progress.

A task first writes log entries, and then returns the function to measure. Slices are short, so any work that each of them
repeats adds up. It shows as stored bytes that are read again, or as executed lines that grow faster than the task's size.
"""

from __future__ import annotations

import itertools
from bisect import bisect_left
from collections import Counter, defaultdict

import pytest

from cluster.documents.meter import METER
from cluster.documents.runaways import Runaway
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, ShardId
from cluster.node.core.archiving import bases, logs
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.core.retention import history as old_history
from cluster.raft.config import RaftConfig
from cluster.shard import replica
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.shard.persistence import housekeeping, split_data
from cluster.shard.persistence.eviction import evict
from cluster.shard.persistence.housekeeping import housekeep
from cluster.shard.reads import export_pages
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.memory import MemoryEngine
from tests.counting import count_lines
from tests.node.core.archiving.store import Store
from tests.node.core.tally import TallyLoader, session_id
from tests.node.core.world import SHORT_LOGS, failure_of, tallies
from tests.node.restore.restored import restored
from tests.seeds import extended

pytestmark = pytest.mark.slow

SHARD = ShardId(1)
ENTRIES = 25
ENTRIES_PER_SLICE = 20
SLICE_BYTES = 2048
READS_MAX = 4
"""How often a task may read a stored byte, on average."""
GROWTH_MAX = 12
"""The factor by which the executed lines may grow at ten times the size."""


class Cluster:
    """A cluster with one shard and short slices, which reads its log from storage."""

    def __init__(self, entries, batch, *, nodes=1, core=None, **options):
        self.entries, self.batch, self.commands = entries, batch, entries * batch
        config = CoreConfig(apply_slice_ms=0.0, snapshot_chunk_bytes=SLICE_BYTES, **core or {})
        raft = RaftConfig(append_bytes_max=SLICE_BYTES, tail_bytes_max=0)
        self.world, _ = tallies("one", nodes=nodes, shards=1, core=config, raft=raft, **options)
        self.leader = self.world.leader("one")
        self.client = self.world.client(self.leader.name)

    @property
    def replica(self):
        return self.leader.core.replicas[SHARD]

    def send(self, keys=None):
        """Write messages to one document, or to each of these."""
        self.leader.skip_slow_start("add")
        self._write(Kind.SEND, keys or ["one"] * self.commands, "add", {"amount": 1})

    def create(self):
        """Write commands that create documents, and return their keys."""
        keys = [f"key-{number:04}" for number in range(self.commands)]
        self._write(Kind.CREATE, keys)
        return keys

    def _write(self, kind, keys, *message):
        for first in range(0, len(keys), self.batch):
            operations = [self.client.operation(kind, key, *message) for key in keys[first : first + self.batch]]
            self.client.submit_all(*operations)
            assert all(self.client.reply_to(each.id).failure is None for each in operations)

    def until(self, holds, store=None):
        """Return a function that runs the cluster until a condition holds, which must not hold yet."""
        assert not holds()

        def run():
            for _ in range(10_000):
                (store or self.world).run(10)
                if holds():
                    return
            raise AssertionError("the task did not finish")

        return run


def replay(*size):
    cluster = Cluster(*size, checkpoints=False)
    cluster.send()
    last = cluster.replica.applied
    cluster.world.restart_all(lose_unsynced=False)
    return cluster.until(lambda: cluster.replica.applied >= last)


def parked_document(*size):
    def run_away():
        if METER.patience:
            raise Runaway("time", "tally.py:7", "while True:")

    cluster = Cluster(*size, checkpoints=False, loader=lambda node: TallyLoader(run_away))
    cluster.world.run(500)
    cluster.send()

    def run():
        reply = cluster.client.insist(Kind.SEND, "one", "halt", session=session_id(1, cluster.world.wall_ms), sequence=1)
        assert failure_of(reply).reason == "BUDGET_EXCEEDED"

    return run


def _rejoin(cluster, write):
    follower = cluster.world.others(cluster.leader)[0]
    follower.crash(lose_unsynced=False)
    write()
    follower.boot()
    behind = follower.core.replicas[SHARD]
    return cluster.until(lambda: behind.applied == cluster.replica.applied and behind.stored.lacking is None)


def follower_from_log(*size):
    cluster = Cluster(*size, nodes=3)
    return _rejoin(cluster, cluster.send)


def follower_from_snapshot(*size):
    cluster = Cluster(*size, nodes=3, compaction=SHORT_LOGS)
    return _rejoin(cluster, cluster.create)


def _in_slices(step):
    """Repeat a step whose slice has always expired, until it reports that it is done."""
    assert any(step(Batch(), lambda: True) for _ in range(10_000))


def checkpoints(*size):
    cluster = Cluster(*size)
    cluster.send(cluster.create())
    documents, applied = cluster.replica.cache, cluster.replica.applied

    def run():
        for now_ms in (cluster.world.now_ms, cluster.world.now_ms + housekeeping.IDLE_MS):  # the first pass only measures them
            _in_slices(lambda batch, expired, now_ms=now_ms: housekeep(documents, now_ms, applied, batch, (), 0, expired))
        assert not documents.unsaved

    return run


def eviction(*size):
    cluster = Cluster(*size)
    cluster.send(cluster.create())
    documents = cluster.replica.cache
    documents.budget.bytes_max = 0

    def run():
        _in_slices(lambda batch, expired: evict(documents, batch, (), expired))
        assert not documents.unsaved

    return run


def _split(cluster, at):
    cluster.world.tell_system("split", {"shard": SHARD, "at": at})
    return cluster.until(lambda: len(cluster.leader.core.replicas) == 3 and not cluster.replica.stored.clears)


def split_documents(*size):
    cluster = Cluster(*size)
    cluster.create()
    return _split(cluster, HASH_SPACE // 2)


def split_history(*size):
    cluster = Cluster(*size)
    cluster.send()
    return _split(cluster, key_hash("tally", "one"))


def _archived(*size, **settings):
    cluster = Cluster(*size, core={"archive": ArchiveConfig(every_ms=100, object_bytes=4 * SLICE_BYTES, **settings)})
    cluster.create()
    return cluster, Store(cluster.world)


def archived_log(*size):
    cluster, store = _archived(*size)
    return cluster.until(lambda: cluster.replica.archive.archived.through == cluster.replica.applied, store)


def archived_base(*size):
    cluster, store = _archived(*size, base_commands=ENTRIES // 2)
    return cluster.until(lambda: cluster.replica.archive.archived.base >= ENTRIES, store)


def restore(*size):
    cluster, store = _archived(*size)
    store.run(5_000)

    def run():
        assert restored(store).client().result(Kind.READ, f"key-{cluster.commands - 1:04}") == {"numbers": [0]}

    return run


def history_pages(*size):
    cluster = Cluster(*size)
    cluster.send()

    def run():
        index = 1
        while rows := list(cluster.replica.stored.history.read(DocumentId("tally", "one"), 1, index, 16)):
            index = rows[-1][0] + rows[-1][1]
        assert index == cluster.commands + 2

    return run


def history_pruning(*size):
    cluster = Cluster(*size, core={"history_ms": 1_000})
    keys = cluster.create()
    cluster.send(keys)
    cluster.world.run(old_history.FIRST_MS - cluster.world.now_ms)
    history, last = cluster.replica.stored.history, DocumentId("tally", keys[-1])
    return cluster.until(lambda: history.earliest_index(last, 1) > 1)


def _pages(cluster, kind, **more):
    keys = cluster.create()
    cluster.send(keys)
    cluster.world.run_until(lambda: not cluster.replica.cache.unsaved)

    def run():
        found, token = [], ""
        while token or not found:
            page = cluster.client.result(kind, "", "", token.encode(), **more)
            found += [document["key"] for document in page["documents"]]
            token = page["next_page_token"]
        assert found == [*keys, "one"]

    return run


def listing(*size):
    return _pages(Cluster(*size), Kind.LIST, credit=5)  # the page size


def export(*size):
    return _pages(Cluster(*size), Kind.EXPORT)


TASKS = [
    replay,
    parked_document,
    follower_from_log,
    follower_from_snapshot,
    checkpoints,
    eviction,
    split_documents,
    split_history,
    archived_log,
    archived_base,
    restore,
    history_pages,
    history_pruning,
    listing,
    export,
]
BATCHED_IN_CI = (replay, parked_document, split_history)
"""CI runs every task with single commands, and only these with batches too."""
CASES = [(task, 1) for task in TASKS] + [(task, 4) if task in BATCHED_IN_CI else extended((task, 4)) for task in TASKS]


@pytest.fixture(autouse=True)
def _short_slices(monkeypatch):
    """Shorten the slices that no setting controls. Simulated time stands still during a turn, so apply counts entries."""
    apply = replica.apply_committed

    def sliced(shard, now_ms, turn, expired):
        checks = itertools.count(1)
        apply(shard, now_ms, turn, lambda: next(checks) >= ENTRIES_PER_SLICE)

    monkeypatch.setattr(replica, "apply_committed", sliced)
    monkeypatch.setattr(bases, "READ_BYTES", SLICE_BYTES)
    monkeypatch.setattr(logs, "READ_BYTES", SLICE_BYTES)
    monkeypatch.setattr(split_data, "SLICE_BYTES", SLICE_BYTES)
    monkeypatch.setattr(export_pages, "PAGE_BYTES", 32)
    monkeypatch.setattr("cluster.shard.persistence.eviction.WEIGHED_AT_ONCE", 1)
    monkeypatch.setattr(housekeeping, "WEIGHED_AT_ONCE", 1)
    monkeypatch.setattr(old_history, "SLICE_MS", 0.0)
    monkeypatch.setattr(old_history, "PAUSE_MS", 1.0)
    monkeypatch.setattr(old_history, "FIRST_MS", 10_000.0)


def measure(run):
    """Return the lines that a function executes, and how often it reads a byte from storage or the archive on average.

    A scan also reads the deleted rows before its first result, because RocksDB must step over their tombstones.
    """
    reads, deleted = Counter(), defaultdict(dict)
    get, scan, write, read = MemoryEngine.get, MemoryEngine.scan, MemoryEngine.write, Store.read

    def counted(source, name, value):
        if value and name[0] is not Family.META:
            reads[source, name, len(value)] += 1
        return value

    def counted_scan(engine, family, start, end, **options):
        pairs = list(scan(engine, family, start, end, **options))
        tombstones = sorted(deleted[engine, family])
        for key in tombstones[bisect_left(tombstones, start) : bisect_left(tombstones, pairs[0][0] if pairs else end)]:
            counted(engine, (family, key), deleted[engine, family][key])
        return ((key, counted(engine, (family, key), value)) for key, value in pairs)

    def noted_write(engine, batch):
        for family, key, value, end in batch.operations:
            if value is None and end is None:
                deleted[engine, family][key] = get(engine, family, key)
        write(engine, batch)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(MemoryEngine, "write", noted_write)
        patch.setattr(MemoryEngine, "scan", counted_scan)
        patch.setattr(MemoryEngine, "get", lambda engine, *name: counted(engine, name, get(engine, *name)))
        patch.setattr(Store, "read", lambda store, name: counted(store, name, read(store, name)))
        lines = count_lines(run)
    return lines, sum(size for *_, size in reads.elements()) / max(1, sum(size for *_, size in reads))


@pytest.mark.parametrize(("task", "batch"), CASES, ids=lambda value: {1: "single", 4: "batched"}.get(value) or value.__name__)
def test_work_is_proportional_to_progress(task, batch):
    (lines, reads), (more_lines, more_reads) = (measure(task(entries, batch)) for entries in (ENTRIES, 10 * ENTRIES))
    assert max(reads, more_reads) <= READS_MAX
    assert more_lines <= GROWTH_MAX * lines
