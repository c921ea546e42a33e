"""Tests that an interrupted command affects only its document, which is parked until the log aborts or confirms the command."""

import math
import random
from unittest import mock

import pytest

from cluster.documents.meter import METER
from cluster.documents.runaways import Runaway
from cluster.foundation.session.operations import Consistency, Kind
from cluster.ids import ShardId
from cluster.shard.apply.aborts import ABORTS_KEPT_MS, ABORTS_TO_FREEZE
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.node.core.archiving.store import started
from tests.node.core.replicas.aborting_cluster import SHARD, A, Cluster, replica_of
from tests.node.core.tally import TallyInstance
from tests.node.core.world import SHORT_LOGS, failure_of
from tests.node.restore.restored import restored
from tests.seeds import seeds, share


def assert_aborted(reply, limit="time"):
    assert (failure_of(reply).reason, reply.failure.details["limit"]) == ("BUDGET_EXCEEDED", limit)


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_runaway_is_aborted_with_the_authors_line_and_the_rest_of_its_entry_runs_once(nodes):
    cluster = Cluster(nodes=nodes)
    cluster.add("a", 1)
    client, session = cluster.client(), cluster.new_session()
    sent = [("a", "add", {"amount": 2}), ("b", "add", {"amount": 9}), ("a", "halt", None), ("a", "add", {"amount": 3})]
    operations = [client.operation(Kind.SEND, *each, **(session if each[1] == "halt" else {})) for each in sent]
    client.submit_all(*operations)
    assert client.reply_to(operations[1].id).failure is None
    reply = client.insist(Kind.SEND, "a", "halt", **session)
    assert_aborted(reply)
    assert (reply.failure.details["where"], reply.epoch) == ("tally.py:7", 1)
    assert cluster.settle() == [0, 1, 2, 3]
    assert max(cluster.runs.values()) == 1
    assert ["while True:" in each.traceback for each in cluster.leader.failures] == [True]
    assert not any(node.marker.active for node in cluster.world.others())


def test_an_abort_is_reported_once_although_the_next_one_replays_it():
    cluster = Cluster(nodes=1)
    indexes = [cluster.run_away().index for _ in range(2)]
    assert [failure.index for failure in cluster.leader.failures] == indexes


def test_a_watch_continues_after_an_abort():
    cluster = Cluster()
    viewer = cluster.world.client(cluster.followers[0].name)
    viewer.call(Kind.WATCH, "a")
    cluster.run_away()
    written = cluster.add("a", 5)
    cluster.world.run_until(lambda: viewer.deltas[-1].index == written.index)
    assert not any(delta.failure for delta in viewer.deltas)


def test_repeated_aborts_freeze_the_document_unless_they_are_far_apart():
    cluster = Cluster(nodes=1)
    cluster.run_away()
    cluster.world.set_clocks(ABORTS_KEPT_MS)
    cluster.world.restart_all(lose_unsynced=False)
    for _ in range(ABORTS_TO_FREEZE):
        assert cluster.add("a", 1).failure is None
        assert_aborted(cluster.run_away())
        cluster.world.restart_all(lose_unsynced=False)
    assert failure_of(cluster.add("a", 1)).reason == "DOCUMENT_FROZEN"
    assert cluster.add("b", 1).failure is None


@pytest.mark.parametrize(
    ("leader", "followers"),
    [(1, (3, 3)), (3, (0.1, 3)), (1, (math.inf, 0.1)), (math.inf, (0.1, 0.1))],
    ids=["slow followers", "slow leader", "follower is rebuilt", "leader is rebuilt"],
)
def test_a_command_that_a_replica_has_finished_is_not_aborted(leader, followers):
    cluster = Cluster()
    cluster.needs = {cluster.leader.name: leader} | {
        node.name: each for node, each in zip(cluster.followers, followers, strict=True)
    }
    if leader > 1:  # the followers run the command before the leader asks them
        cluster.leader.core.replica_set.aborts._ask, ask = (lambda *_: None), cluster.leader.core.replica_set.aborts._ask
        cluster.leader.core.replica_set.aborts._abort, abort = (lambda *_: None), cluster.leader.core.replica_set.aborts._abort
        session = cluster.park()
        cluster.world.run(500)
        cluster.leader.core.replica_set.aborts._ask, cluster.leader.core.replica_set.aborts._abort = ask, abort
        reply = cluster.client().insist(Kind.SEND, "a", "halt", **session)
    else:
        reply = cluster.run_away()
    assert (reply.failure, reply.epoch) == (None, 1)
    cluster.settle()


@pytest.mark.slow
def test_an_abort_without_a_follower_raises_the_epoch_and_overrules_it():
    cluster = Cluster()
    away = cluster.followers[0]
    cluster.needs = {away.name: 0.1}
    cluster.leader.core.replica_set.aborts._ask, ask = (lambda *_: None), cluster.leader.core.replica_set.aborts._ask
    session = cluster.park()
    cluster.world.run_until(lambda: cluster.runs[away.name])
    cluster.world.cut_off(away.name)
    cluster.leader.core.replica_set.aborts._ask = ask
    reply = cluster.client().insist(Kind.SEND, "a", "halt", **session)
    assert_aborted(reply)
    assert reply.epoch > 1
    cluster.world.reconnect()
    cluster.settle()


@pytest.mark.slow
@pytest.mark.parametrize("acknowledged", [False, True])
def test_only_the_document_waits_for_a_former_leader_that_may_have_acknowledged_the_command(acknowledged):
    cluster = Cluster(compaction=SHORT_LOGS)
    world, old = cluster.world, cluster.leader
    cluster.add("a", 1)
    cluster.needs = {old.name: 1} if acknowledged else {}
    session = cluster.park()
    old.crash(lose_unsynced=False)
    for amount in range(100):
        assert cluster.add("b", amount).failure is None
    world.run(5_000)
    leader = world.leader("a")
    assert leader.core.replica_set.aborts.blocking_nodes(replica_of(leader), A) == [old.name]
    for consistency in (Consistency.LINEARIZABLE, Consistency.ANY):
        assert failure_of(cluster.client().call(Kind.READ, "a", consistency=consistency)).reason == "UNAVAILABLE"
    old.boot()
    reply = cluster.client().insist(Kind.SEND, "a", "halt", **session)
    assert (reply.failure is None, reply.epoch) == (acknowledged, 1)
    assert cluster.settle() == [0, 1]


@pytest.mark.slow
def test_an_operator_can_isolate_the_command_without_the_former_leader():
    cluster = Cluster()
    session = cluster.park()
    cluster.leader.crash()
    cluster.add("b", 1)
    cluster.world.run(5_000)
    leader = cluster.world.leader("a")
    leader.core.replica_set.aborts.force(replica_of(leader), A, "its machine is gone", cluster.world.now_ms)
    reply = cluster.client().insist(Kind.SEND, "a", "halt", **session)
    assert (failure_of(reply).reason, reply.epoch > 1) == ("POISONED", True)


@pytest.mark.slow
def test_a_command_that_crashed_the_processes_is_aborted_without_running_again():
    cluster = Cluster()
    index, session = replica_of(cluster.leader).raft.last_index + 1, cluster.new_session()
    cluster.world.client(cluster.leader.name).submit(Kind.SEND, "a", "halt", **session)
    for node in cluster.world.others():
        node.marker.suspects[SHARD, index] = 0
    cluster.world.run_until(lambda: replica_of(cluster.leader).cache.unready.parked)
    cluster.world.restart_all(lose_unsynced=False)
    assert_aborted(cluster.client().insist(Kind.SEND, "a", "halt", **session), "crash")
    cluster.settle()
    assert not cluster.runs


def test_a_split_waits_for_a_parked_document():
    cluster = Cluster(registry=True)
    slow = cluster.followers[0]
    cluster.needs = {node.name: 0.1 for node in cluster.world.others(slow)} | {slow.name: 3}
    slow.core.replica_set.aborts._ask, ask = (lambda *_: None), slow.core.replica_set.aborts._ask
    cluster.run_away()
    cluster.add("a", 7)
    cluster.world.tell_system("split", {"shard": SHARD, "at": key_hash(*A)})
    cluster.world.run_until(lambda: "parked" in replica_of(slow).health.stalled)
    slow.core.replica_set.aborts._ask = ask
    cluster.world.run_until(lambda: len(cluster.world.holders(ShardId(2))) == 3)
    cluster.world.run(1_000)
    assert len(set(cluster.world.records("a"))) == 1


def test_under_older_rules_the_guard_does_not_interrupt_a_command(monkeypatch):
    monkeypatch.setattr(ClusterMetadata, "log_version", 3)
    cluster = Cluster()
    cluster._spin = lambda node: cluster.runs.update([METER.patience])
    assert cluster.run_away().failure is None
    assert set(cluster.runs) == {0.0}


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(share(range(3), 1)))
def test_no_acknowledged_command_is_aborted_whatever_fails_during_the_decision(seed):
    chance, cluster = random.Random(seed), Cluster(compaction=SHORT_LOGS)
    world, told, added = cluster.world, [], []
    world.delay_ms = lambda *_: chance.choice((0, 0, 1, 5, 40))
    for round_ in range(1, 9):
        cluster.needs = {name: chance.choice((0.1, 0.8, 3, math.inf, math.inf, math.inf)) for name in world.nodes}
        client, session = cluster.client(), cluster.new_session()
        added.append(round_)
        assert cluster.add("a", round_).failure is None
        sent = client.submit(Kind.SEND, "a", "halt", **session)
        for _ in range(chance.randrange(3)):
            world.run(chance.choice((1, 3, 10, 50, 200)))
            node = chance.choice([client.node, *world.others()])
            if chance.random() < 0.5:
                world.cut_off(node.name)
            elif node.up:
                node.crash(lose_unsynced=False)
                world.run(chance.choice((0, 100, 3_000)))
                node.boot()
            world.run(chance.choice((0, 100, 4_000)))
            world.reconnect()
        (first,) = client.replies.get(sent, [None])
        again = cluster.client().insist(Kind.SEND, "a", "halt", **session)
        if first is not None and (first.failure is None or first.failure.reason == "BUDGET_EXCEEDED"):
            assert (again.failure, again.epoch, again.index) == (first.failure, first.epoch, first.index)
        told.append(again.failure is not None)
        assert cluster.settle() == [0, *added]
        if sum(told) == ABORTS_TO_FREEZE:
            break


@pytest.mark.slow
@pytest.mark.parametrize("needs", [3, math.inf])
def test_a_restored_cluster_does_not_abort_what_the_lost_one_has_acknowledged(needs):
    world, store, client = started()
    store.run(1_000)
    assert client.insist(Kind.SEND, "a", "halt").failure is None
    store.run(1_000)

    def spin(instance, invocation):
        if invocation.channel == "halt" and 0 < METER.patience < needs:
            raise Runaway("time", "tally.py:7")
        return run(instance, invocation)

    run = TallyInstance.run
    with mock.patch.object(TallyInstance, "run", spin):
        after = restored(store)
        after.run(5_000)
    (node,) = after.holders(shard := world.shard_of("a"))
    assert not node.failures
    assert list(node.core.replicas[shard].cache.unready.parked) == ([A] if needs == math.inf else [])
