"""Tests for each reaction of a node to the failure of a peer or of one of its own replicas. The replicas are stand-ins."""

import math
from contextlib import nullcontext
from unittest.mock import call

import pytest

from cluster.errors import StorageDamaged
from cluster.node.core.clients.routes import first_stream
from cluster.node.core.containment import Containment
from cluster.node.core.replicas import halts, peer_failures
from cluster.node.core.replicas.failures import ReplicaFailures
from cluster.node.core.replicas.peer_failures import PeerFailures
from cluster.raft.events import LeaderLost, LivenessChanged
from cluster.raft.messages import Configuration
from cluster.shard.health import WELL, HealthEvent
from cluster.shard.messages.ready import ITSELF, NOBODY, ReadyBuilder
from cluster.shard.model.entries import Isolation
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from tests.node.core.replicas.stand_ins import Spy
from tests.shard.stand_ins import with_real

SILENCE_MS = 300


@pytest.fixture
def context():
    """The context of a node with four replicas. n2 leads all but the second, and the fourth is quiescent."""
    replicas = {
        shard: Spy(id=shard, health=WELL, leader_node="n3" if shard == 2 else "n2", raft=Spy(quiesced=shard == 4))
        for shard in (1, 2, 3, 4)
    }
    for replica in replicas.values():
        with_real(replica, "note_health", "drop_unwritten_work")
    context = Spy(replicas=replicas, turn=ReadyBuilder(), containment=Containment(), work_for=lambda replica: nullcontext())
    context.containment.reporter, context.schedule.ready, context.liveness.silence_due_ms = Spy(), {}, 100
    return context


@pytest.fixture
def peers(context):
    return PeerFailures(context, context.streams, context.transfers, SILENCE_MS)


def find_events(context):
    return {shard: type(each.handle.call_args.args[0]) for shard, each in context.replicas.items() if each.handle.called}


def find_changed(context):
    return [each.args[0].id for each in context.replica_changed.call_args_list]


def test_lost_messages_concern_all_active_groups_and_streams(context, peers):
    peers.messages_lost("n2", 7)

    assert [each.peer_unreachable.call_count for each in context.replicas.values()] == [1, 1, 1, 0]
    assert (find_events(context), find_changed(context), peers.busy) == ({}, [1, 2, 3], False)
    context.streams.node_lost.assert_called_once_with("n2", 7)
    context.schedule.close_node.assert_called_once_with(context.replicas, "n2", math.inf)
    context.transfers.sender_lost.assert_called_once_with("n2", context.replicas)


@pytest.mark.parametrize(("successor", "first_kept"), [((), math.inf), ((3,), first_stream(3))])
def test_an_ended_process_loses_its_groups_and_the_streams_from_before_its_successor(context, peers, successor, first_kept):
    peers.process_gone("n2", 7, *successor)

    assert find_events(context) == {1: LeaderLost, 3: LeaderLost}
    context.streams.node_lost.assert_called_once_with("n2", 7)
    context.schedule.close_node.assert_called_once_with(context.replicas, "n2", first_kept)


def test_a_silent_peer_loses_its_groups_at_the_deadline_and_a_deaf_one_only_its_streams(context, peers):
    context.liveness.find_deaf.return_value, context.liveness.find_silent.return_value = ["n3"], ["n2"]
    peers.tick(peers.deadline_ms - 1)
    assert not context.streams.node_lost.called

    peers.tick(peers.deadline_ms)

    assert find_events(context) == {1: LivenessChanged, 3: LivenessChanged}
    assert context.streams.node_lost.call_args_list == [call("n3", 100), call("n2", 100)]
    context.schedule.node_silent.assert_called_once_with(context.replicas, "n2", context.turn)


@pytest.mark.parametrize("change", ["removed", "quiesced"])
def test_notifications_are_spread_over_turns_in_order_and_skip_groups_that_have_stopped(context, peers, monkeypatch, change):
    monkeypatch.setattr(peer_failures, "NOTIFIED_PER_TURN", 1)
    peers.process_gone("n2", 0)
    assert (find_changed(context), peers.busy) == ([1], True)
    peers.messages_lost("n3", 0)
    assert find_changed(context) == [1, 2]

    context.replicas[4].raft.quiesced = False
    if change == "removed":
        del context.replicas[3]
    else:
        context.replicas[3].raft.quiesced = True
    for _ in range(5):
        peers.tick(0)

    assert (find_changed(context), peers.busy) == ([1, 2, 1, 2], False)


def write(context, shard, value):
    context.turn.batch.put(Family.LOG, keys.log_entry(shard, 1), value)


def test_a_failed_replica_keeps_only_the_writes_of_its_finished_blocks(context):
    failures, replica, batch = ReplicaFailures(context, Spy()), context.replicas[1], context.turn.batch

    def emit():
        failures.drop_writes()
        return [value for _, _, value, _ in context.turn.take().batch.operations]

    write(context, 1, b"before")
    with failures.work_for(replica):
        with failures.work_for(replica):
            write(context, 1, b"finished")
        write(context, 1, b"incomplete")
        write(context, 2, b"incomplete")
        batch.put(Family.BUNDLES, b"code", b"node-wide")
        batch.view = Spy()
        raise KeyError
    assert batch.view is None
    write(context, 1, b"later")
    write(context, 2, b"another shard")
    assert emit() == [b"before", b"finished", b"node-wide", b"another shard"]

    write(context, 1, b"next turn")
    assert emit() == []

    context.replicas[1] = Spy()
    write(context, 1, b"reopened")
    assert (emit(), failures.failed) == ([b"reopened"], {})

    context.turn.complete = 0
    write(context, 2, b"outside a block")
    with failures.work_for(context.replicas[2]):
        raise KeyError
    assert emit() == [b"outside a block"]


def test_a_failed_replica_abandons_its_work_and_only_its_first_exception_is_reported(context):
    forget, replica, error = Spy(), context.replicas[1], KeyError("a secret")
    failures = ReplicaFailures(context, forget)
    context.turn.replies = {NOBODY: [], ITSELF: [], ("n2", 5): []}

    failures.contain(replica, error)

    assert (replica.resting, replica.interval_changed, replica.snapshots_wanted) == (False, False, [])
    assert replica.child is replica.split_staging is None
    replica.cache.report_changes.assert_called_with(None)
    assert (forget.called, replica.cache.discard.called, replica.request_tracker.abandon.called) == (True, True, True)
    assert (list(context.turn.replies), list(context.schedule.ready), list(failures.failed)) == ([("n2", 5)], [1], [1])

    failures.contain(replica, ValueError())
    failures.look_at(replica)
    context.containment.reporter.report_halt.assert_called_once_with(1, replica.health.failed, error)
    assert ("KeyError" in replica.health.failed, "secret" in replica.health.failed) == (True, False)


@pytest.mark.parametrize(
    ("event", "reports"),
    [("LOG_LOST", 3), ("STATE_UNREADABLE", 3), ("APPLY_FAILED", 3), ("DIVERGENCE_FOUND", 0), ("CODE_MISSING", 0)],
)
def test_a_halt_is_reported_again_only_if_it_recurs_or_its_cause_changes(context, event, reports):
    failures, replica = ReplicaFailures(context, Spy()), context.replicas[1]

    for cause in ("first", "first", "", "first", "second"):
        replica.health = WELL.after(HealthEvent[event], cause) if cause else WELL
        failures.look_at(replica)

    assert [each.args[1] for each in context.containment.reporter.report_halt.mock_calls] == ["first", "first", "second"][
        :reports
    ]


@pytest.mark.parametrize(
    ("changes", "is_checked"),
    [
        ({}, True),
        ({"epoch": 0}, False),
        ({"owns": True}, False),
        ({"may_be_overruled": False}, False),
        ({"heir": 9}, False),
        ({"heir": 1}, False),
        ({"health": WELL.after(HealthEvent.STATE_WRONG, "a fault")}, False),
        ({"child_forks": (5,)}, True),
        ({"child_forks": (6,)}, False),
        ({"forks": (6,)}, False),
        ({"forks": (8,)}, True),
        ({"forks": (8,), "unsafe_at": 0}, False),
    ],
)
def test_an_unsafe_isolation_follows_its_document_to_a_child_unless_a_recovery_came_between(
    context, monkeypatch, changes, is_checked
):
    steps = Spy()
    steps.discard.side_effect = StorageDamaged("a bad checksum")
    monkeypatch.setattr(halts, "may_be_overruled", lambda *_: changes.get("may_be_overruled", True))
    monkeypatch.setattr(halts, "settle", steps.settle)
    monkeypatch.setattr(halts, "discard_if_overruled", steps.discard)
    parent, child, get = context.replicas[1], context.replicas[2], changes.get
    isolation = Isolation(5, 1, "tally", "a", "a bug", (1, 1), get("epoch", 9))
    parent.isolations, parent.applied = Spy(newest=isolation, unsafe_at=get("unsafe_at", 7)), 9
    parent.cache.owns.return_value, context.routing.shard_of.return_value = get("owns", False), get("heir", 2)
    parent.raft.configuration = Configuration((1,), recovered=get("forks", ()))
    child.raft.configuration, child.health = Configuration((1,), recovered=get("child_forks", ())), get("health", WELL)

    halts.Halts(context).look_after(parent, 0)

    expected = [call.settle(child, ("tally", "a"), context.turn), call.discard(child, isolation, context.turn)]
    assert steps.mock_calls == expected * is_checked, "a paused run must end before its document is examined"
    assert (child.found_unreadable.called, find_changed(context)) == (is_checked, [2] * is_checked)
