"""Tests that loading, evicting or upgrading a large document delays only that document, and that no stale load is used."""

import pytest

from cluster.documents.deploy import bundle
from cluster.documents.fibers import FIBERS
from cluster.documents.state.sliced_dump import SlicedDump
from cluster.errors import StorageDamaged
from cluster.errors.not_ready import DocumentLoading
from cluster.foundation.session.operations import Consistency, Kind
from cluster.ids import DocumentId, LogIndex
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.entries import Abort
from cluster.shard.model.parked import CommandLocation, ParkedState
from cluster.shard.persistence import loads, slicing
from cluster.shard.persistence.eviction import evict
from cluster.shard.storage.engine import Batch
from tests.documents.pauses import pausing
from tests.node.core.alarm_cluster import authored
from tests.node.core.replicas.aborting_cluster import SHARD, A, Cluster, replica_of
from tests.node.core.tally import TallyProgram

B = DocumentId("tally", "b")
ROWS = """
from cluster import Command, Document, anyone, field, on

class Rows(Document, version=1):
    gate = anyone
    rows: list[str] = field.public()

    @on.message
    def fill(self, ctx: Command) -> int:
        self.rows.extend([str(number) for number in range(300)])
        return len(self.rows)
"""


class LoadingCluster(Cluster):
    """A cluster in which every checkpoint is large, and loads stay paused on the nodes in `holding` until they are finished."""

    def __init__(self, monkeypatch, **options):
        super().__init__(**options)
        self.add("a", 1)
        self.world.run(200)
        self.holding, self.started = [], []
        run = loads._run

        def run_and_hold(body, load):
            self.started.append(load.id.key)
            run(body, load)
            while any(load in node.core.context.cache_budget.loads for node in self.holding):
                FIBERS.pause()

        monkeypatch.setattr(loads, "_run", run_and_hold)
        monkeypatch.setattr(loads, "SLICE_BYTES", 0)

    def unload(self, node, *names):
        """Evict these documents from a node, and hold their next loads. Return the node's cache."""
        node.core.replica_set.save_records(SHARD)
        self.world.run(10)
        cache = replica_of(node).cache
        for name in names:
            cache.size_bytes -= cache.documents.pop(name).weighed_bytes
        self.holding.append(node)
        return cache

    def request(self, cache, *names):
        for name in names:
            with pytest.raises(DocumentLoading):
                cache.get(*name, waits=True)
        self.world.run(20)


def evict_all(cache):
    budget = cache.budget
    bytes_max = budget.bytes_max
    budget.bytes_max = 0
    evict(cache, Batch(), (), lambda: False, now_ms=cache.reads.scheduler.clock())
    budget.bytes_max = bytes_max


@pytest.fixture(autouse=True)
def _fibers():
    with pausing():
        yield


@pytest.mark.parametrize("is_finished_at_once", [False, True])
def test_a_neighbour_is_served_while_the_operations_of_a_loading_document_wait_in_order(monkeypatch, is_finished_at_once):
    cluster = LoadingCluster(monkeypatch, nodes=1)
    cache, client = cluster.unload(cluster.leader, A), cluster.client()
    writes = [client.submit(Kind.SEND, "a", "add", {"amount": amount}) for amount in (2, 3)]
    reads = [client.submit(Kind.READ, "a"), client.submit(Kind.READ, "a", consistency=Consistency.ANY)]
    reads.append(client.submit(Kind.WATCH, "a"))
    assert cluster.add("b", 1).failure is None
    cluster.world.run(100)
    assert client.replies == {}

    if is_finished_at_once:
        assert cache.get(*A).index == 2
    else:
        cluster.holding = []
    assert [client.reply_to(each).index for each in writes] == [3, 4]
    assert [client.reply_to(each).failure for each in reads] == [None] * 3
    assert (cluster.settle(), cluster.started) == ([0, 1, 2, 3], ["a"])


def test_a_read_alone_starts_a_load_and_waits_for_it(monkeypatch):
    cluster = LoadingCluster(monkeypatch, nodes=1)
    cluster.unload(cluster.leader, A)
    cluster.holding = []
    assert (cluster.client().result(Kind.READ, "a")["numbers"], cluster.started) == ([0, 1], ["a"])


def test_a_followers_apply_waits_and_keeps_the_other_documents_of_the_entry(monkeypatch):
    cluster = LoadingCluster(monkeypatch)
    slow, client = cluster.followers[0], cluster.client()
    cache = cluster.unload(slow, A)
    operations = [client.operation(Kind.SEND, key, "add", {"amount": 2}) for key in "ba"]
    client.submit_all(*operations)
    cluster.world.run_until(lambda: cluster.started)
    evict_all(cache)
    assert (list(cache.documents), cache.get(*B).index, replica_of(slow).apply_waits) == ([B], 1, False)

    cluster.holding = []
    assert cluster.settle() == [0, 1, 2]


@pytest.mark.parametrize("is_used", [False, True])
def test_a_loaded_document_is_not_evicted_until_it_is_used_or_its_reservation_ends(monkeypatch, is_used):
    cluster = LoadingCluster(monkeypatch, nodes=1)
    cache = cluster.unload(cluster.leader, A)
    cluster.holding = []
    cluster.request(cache, A)
    evict_all(cache)
    assert list(cache.documents) == [A]

    if is_used:
        cluster.client().result(Kind.READ, "a")
    else:
        cluster.world.run(loads.RESERVED_MS)
    evict_all(cache)
    assert not cache.documents


@pytest.mark.parametrize(
    "replace",
    [
        lambda cache: cache.discard(),
        lambda cache: cache.purge(A, LogIndex(1_000), Batch()),
        lambda cache: cache.adopt(A, cache.read_checkpoint(B), Batch()),
        lambda cache: cache.narrow((0, key_hash(*A))),
        lambda cache: cache.park(ParkedState(A, CommandLocation(LogIndex(9), 0), Abort("time", ""), LogIndex(9))),
    ],
    ids=["discard", "purge", "adopt", "split", "park"],
)
def test_a_load_ends_when_its_checkpoint_stops_being_current(monkeypatch, replace):
    cluster = LoadingCluster(monkeypatch, nodes=1)
    cache = cluster.unload(cluster.leader, A)
    cluster.request(cache, A)
    stale = cache.unready.loads[A].live
    replace(cache)
    assert (cache.unready.loads, cache.budget.loads, FIBERS.paused, cache.reads.is_blocked(A)) == ({}, {}, {}, False)
    assert stale not in cache.documents.values()


@pytest.mark.parametrize("limit", ["RUNNING_MAX", "BUDGET_SHARE"])
def test_loads_beyond_the_limits_wait_for_their_turn(monkeypatch, limit):
    cluster = LoadingCluster(monkeypatch, nodes=1)
    monkeypatch.setattr(loads, limit, {"RUNNING_MAX": 1, "BUDGET_SHARE": 0}[limit])
    cache = cluster.unload(cluster.leader, A, B)
    cluster.request(cache, A, B)
    assert cluster.started == ["a"]

    cluster.holding = []
    cluster.world.run_until(lambda: not cache.unready.loads)
    assert cluster.started == ["a", "b"]


def test_a_checkpoint_that_cannot_be_loaded_marks_the_replica_as_damaged(monkeypatch):
    def load(program, document, state):
        FIBERS.pause()
        raise StorageDamaged("rotten")

    cluster = LoadingCluster(monkeypatch)
    follower = cluster.followers[0]
    cache = cluster.unload(follower, A)
    monkeypatch.setattr(TallyProgram, "load", load)
    cluster.add("a", 2)
    cluster.world.run_until(lambda: replica_of(follower).health.damaged)
    assert (replica_of(follower).health.damaged, cache.unready.loads) == ("rotten", {})


def test_nothing_waits_for_a_load_without_preemption(monkeypatch):
    cluster = LoadingCluster(monkeypatch, nodes=1)
    cache = cluster.unload(cluster.leader, A)
    FIBERS.enabled = False
    assert cache.get(*A, waits=True).index == 2


def test_eviction_stays_sliced_although_a_loaded_document_overruns_the_budget(monkeypatch):
    cluster = LoadingCluster(monkeypatch, nodes=1)
    cache = cluster.unload(cluster.leader, A)
    cluster.request(cache, A)
    cluster.holding = []
    cache.budget.overrun_bytes = cache.budget.used_bytes
    assert any(loads.advance(cache, cache.unready.loads[A], 0.0) for _ in range(2))
    assert not slicing.is_memory_short(cache, cache.get(*B))
    cache.budget.used_bytes += 1
    assert slicing.is_memory_short(cache, cache.get(*B))


def test_the_checkpoint_of_a_paused_upgrade_is_encoded_in_slices(monkeypatch):
    world, client = authored("rows", ROWS, nodes=1, shards=1)
    client.result(Kind.CREATE, "a", space="rows")
    client.result(Kind.SEND, "a", "fill", space="rows")
    cache = replica_of(world.leader_of(SHARD)).cache
    cache.budget.slice_bytes = 256
    slices, advance = [], SlicedDump.advance
    monkeypatch.setattr(SlicedDump, "advance", lambda dump: slices.append(advance(dump)))

    client.deploy("rows", bundle.from_source(ROWS.replace("version=1", "version=2")).encode())
    client.result(Kind.READ, "a", space="rows")
    world.run(500)
    live = cache.get("rows", "a")
    assert (live.upgraded_index, len(slices) > 1) == (3, True)
    assert cache.read_checkpoint(live.id) == live.record()
