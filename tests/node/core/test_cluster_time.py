"""Tests that documents do not reject new sessions as too old, even after clocks that were ahead are corrected."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.errors import OutcomeUnknown
from cluster.foundation.session.identity import AHEAD_MS_MAX, new_identity
from cluster.foundation.session.operations import Kind, Reply
from cluster.foundation.session.table import SessionTable
from cluster.ids import NodeId
from cluster.node.core.clocks import Clocks
from cluster.node.core.cluster_time import ClusterTime
from tests.node.core.world import SimulatedNode, World, failure_of, tallies

AHEAD_MS = 7_200_000


@pytest.fixture(autouse=True)
def two_sessions_are_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    def record(table: SessionTable, session: bytes, acked: int, answer: Any, window: int, *limits: int) -> None:
        original(table, session, acked, answer, window, 2, 2)

    original = SessionTable.record
    monkeypatch.setattr(SessionTable, "record", record)


def told_ms(node: SimulatedNode) -> int:
    """What a gateway tells clients for the ids of their sessions."""
    return node.core.context.cluster_time.read(node.world.now_ms)


def write(node: SimulatedNode, made_ms: int) -> Reply:
    """The first message of a new client."""
    session = new_identity(made_ms, node.world.random.randbytes(10))
    return node.world.client(node.name).insist(Kind.SEND, "a", "add", {"amount": 1}, session=session, sequence=1)


def busy_while_ahead() -> World:
    """A document that has forgotten sessions from when all clocks were ahead. Now they are right."""
    world, _ = tallies("a", shards=1)
    world.set_clocks(AHEAD_MS)
    for node in [*world.nodes.values(), *world.nodes.values()]:
        assert write(node, told_ms(node)).failure is None
    world.set_clocks(0)
    failure = failure_of(write(world.leader("a"), world.wall_ms))
    assert failure.reason == OutcomeUnknown.reason, "by the clock alone, the session looks too old"
    return world


def test_new_clients_can_write_at_every_gateway() -> None:
    world = busy_while_ahead()
    for node in world.nodes.values():
        assert write(node, told_ms(node)).failure is None


@pytest.mark.slow
def test_new_clients_can_write_after_all_nodes_were_restarted() -> None:
    world = busy_while_ahead()
    world.run(60_000)
    assert write(world.leader("a"), told_ms(world.leader("a"))).failure is None
    assert write(world.leader("a"), told_ms(world.leader("a"))).failure is None
    assert write(world.leader("a"), told_ms(world.leader("a"))).failure is None
    world.run(1_000)
    world.restart_all(lose_unsynced=False)
    world.run(1_000)
    for node in world.nodes.values():
        assert write(node, told_ms(node)).failure is None


def test_a_rejected_session_restores_a_time_that_all_nodes_have_lost() -> None:
    """Sessions were made while it was ahead, and the commands themselves came later."""
    world, _ = tallies("a", shards=1)
    for node in [*world.nodes.values(), *world.nodes.values()]:
        assert write(node, world.wall_ms + AHEAD_MS).failure is None
    assert write(world.leader("a"), told_ms(world.leader("a"))).failure is not None
    world.run(400)
    for node in world.nodes.values():
        assert write(node, told_ms(node)).failure is None


def test_clients_cannot_advance_the_time() -> None:
    clocks = Clocks()
    time = ClusterTime(clocks, 0)
    clocks.note(5_000.0, 1_000_000)
    at_a_gateway_that_is_ahead = 1_000_000 + 1_000 + AHEAD_MS_MAX
    time.sessions_refused(at_a_gateway_that_is_ahead, 5_000.0)
    assert time.read(5_000.0) == 1_000_000


def test_a_node_without_entries_from_that_period_learns_the_time_from_peers() -> None:
    world, _ = tallies(nodes=4, shards=1)
    first, last = world.nodes[NodeId("n1")], world.nodes[NodeId("n4")]
    first.core.context.cluster_time.raise_to(world.wall_ms + AHEAD_MS, world.now_ms)
    world.run(400)
    assert told_ms(last) >= world.wall_ms + AHEAD_MS - 100


def test_nothing_is_announced_or_stored_while_clocks_are_correct() -> None:
    clocks = Clocks()
    time = ClusterTime(clocks, 0)
    clocks.note(5_000.0, 1_000_000)
    time.restore()
    time.raise_to(1_000_400, 5_000.0)
    assert (time.read(5_000.0), time.news(5_000.0), time.to_store()) == (1_000_400, 0, 0)
    clocks.note(6_000.0, 901_000)
    assert (time.read(6_000.0), time.news(6_000.0), time.to_store()) == (1_001_400, 1_001_400, 100_400)
    assert time.to_store() == 0, "it is stored once"


def test_a_time_between_two_clocks_is_announced_as_peers_may_not_know_both() -> None:
    clocks = Clocks()
    time = ClusterTime(clocks, 0)
    clocks.note(5_000.0, 1_060_000)
    clocks.record_reading(NodeId("n2"), 1_000_000, 5_000.0, 5_000.0)
    assert (time.read(5_000.0), time.news(5_000.0)) == (1_030_000, 1_030_000)


def test_one_gateway_with_a_wrong_clock_reports_the_time_of_the_others() -> None:
    world, _ = tallies(shards=1)
    wrong = world.nodes[NodeId("n1")]
    wrong.clock_ahead_ms = AHEAD_MS
    world.run(400)
    assert abs(told_ms(wrong) - world.wall_ms) < 1_000
