"""Tests for where a node sends an operation, and for what it rejects before the operation reaches a local replica."""

from unittest.mock import Mock

import pytest

from cluster.foundation.session.operations import Kind
from cluster.shard.messages.ready import GrantItem
from tests.node.core.lone_node import LoneNode, summarize

STREAM = ("n2", 7)
LEARNER = {"raft.configuration.voters": (2, 3)}


def host(**state):
    """Return a node that follows n2 in shard 1, although the heartbeats of n1 claim that shard in term 1."""
    node = LoneNode()
    follower = {"replica": 1, "leads": False, "leader_node": "n2", "health.failed": "", "raft.term": 1}
    voters = {"raft.configuration.voters": (1, 2, 3), "raft.configuration.outgoing": (), "members.node_of": "n{}".format}
    replica = node.core.replicas[1] = Mock(id=1, **follower | voters | state)
    return node, node.core.clients.routes, replica


@pytest.mark.parametrize(
    ("state", "leader", "is_led", "located"),
    [
        ({}, "n2", True, "n2"),
        ({"leads": True, "health.may_lead": False}, "n0", True, "n0"),
        ({"leader_node": None}, None, False, None),
        ({"leader_node": None, "health.may_lead": False}, None, True, None),
        ({"leader_node": None, "health.failed": "bug"}, "n1", True, "n1"),
        (LEARNER, "n1", True, "n1"),
        (LEARNER | {"raft.term": 2}, None, False, None),
        (LEARNER | {"raft.configuration.outgoing": (1,)}, "n2", True, "n2"),
    ],
)
def test_a_healthy_voter_knows_its_leader_and_any_other_replica_relies_on_heartbeats(state, leader, is_led, located):
    _, routes, _ = host(**state)
    assert (routes.leader(1), routes.reachable_leader(1), routes.is_led(1), routes.locate(1)) == (
        leader,
        leader,
        is_led,
        located,
    )


def test_a_hint_names_a_leader_but_does_not_prove_that_there_is_one():
    node, routes, _ = host(**{"health.failed": "bug"})
    node.hear("n1", led={})
    node.core.routing.hint(1, "n3")
    assert (routes.leader(1), routes.is_led(1), routes.locate(1)) == ("n3", False, "n0")

    node.core.connected.remove("n3")
    assert (routes.reachable_leader(1), routes.reaches("n3"), routes.reaches("n2")) == (None, False, True)


@pytest.mark.parametrize(
    ("own", "others", "refused"), [("", (), False), ("full", (), True), ("", ("n1",), False), ("", ("n1", "n3"), True)]
)
def test_without_room_here_or_in_a_quorum_only_reads_and_erasures_are_submitted(own, others, refused):
    node, routes, replica = host()
    routes.storage_full, routes.full_nodes = own, others
    operations = [node.build(number, kind) for number, kind in enumerate([Kind.SEND, Kind.UPLOAD, Kind.ERASE, Kind.READ])]
    routes.submit_here(1, STREAM, operations)

    replica.submit.assert_called_once_with(STREAM, operations[2:] if refused else operations)
    assert summarize(node.context.turn.replies.get(STREAM, [])) == [(0, "STORAGE_FULL"), (1, "STORAGE_FULL")] * refused
    assert list(node.context.schedule.ready) == list(node.context.schedule.moved) == [1]


@pytest.mark.parametrize(("kind", "told"), [(Kind.READ, False), (Kind.WATCH, True)])
def test_a_replica_is_told_of_a_closed_stream_only_if_the_stream_watched_it(kind, told):
    node, routes, replica = host()
    routes.submit_here(1, STREAM, [node.build(1, Kind.SEND), node.build(2, kind)])
    node.context.schedule.close_stream(node.core.replicas, STREAM)
    assert replica.request_tracker.close_stream.called == told


def test_an_operation_for_a_shard_without_a_local_replica_is_rejected_with_a_hint():
    node, routes, _ = host()
    node.core.routing.hint(2, "n3")
    routes.submit_here(2, STREAM, [node.build(1, Kind.SEND)])
    (reply,) = node.context.turn.replies[STREAM]
    assert (reply.id, reply.epoch, reply.index, reply.failure.details["leader"]) == (1, 0, 0, "n3")


def test_operations_and_credit_are_sent_only_to_connected_peers():
    node, routes, replica = host()
    node.core.connected.remove("n3")
    for peer in ("n2", "n3"):
        routes.grant(peer, 1, 7, 1, 100)
    assert (node.take_sent(), replica.fanout.grant.called) == ([("n2", GrantItem(1, 7, 1, 100))], False)

    for peer in ("n2", "n3"):
        routes.forward(peer, 1, 7, [node.build(1, Kind.READ)] * 2)
    assert ([peer for peer, _ in node.take_sent()], routes.forwarded) == (["n2"], 2)


@pytest.mark.parametrize(("unserved", "deferred"), [(False, False), (True, False), (False, True)])
def test_local_credit_schedules_its_replica_only_if_viewers_are_still_waiting(unserved, deferred):
    node, routes, replica = host(**{"fanout.unserved": unserved, "fanout.deferred": deferred})
    node.context.schedule.look_at = Mock()
    node.context.turn.batch.operations.append("earlier")
    for shard in (1, 2):
        routes.grant("n0", shard, 7, 1, 100)

    replica.fanout.grant.assert_called_once_with(("n0", 7), 1, 100, node.context.turn)
    assert (node.context.schedule.look_at.called, node.context.turn.complete) == (unserved or deferred, 1)
