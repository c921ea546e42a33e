"""Tests that a document waits only once for an offline voter, and that an open divergence report does no harm later."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import Bundle
from cluster.foundation.session.operations import Kind
from cluster.node.core.peers.lanes import Lane
from cluster.shard.messages.divergence import Resolution
from tests.node.core.divergence.frozen_documents import erase, frozen_world, order, report_on
from tests.node.core.nondeterminism import (
    BOARD,
    MARKER,
    claim,
    followers_of,
    healed,
    lead,
    leader_of,
    replica_of,
    with_one_that_differs,
)
from tests.shard.storage.rows import all_rows

MAY_GO = b"""
    @on.delete
    def may_go(self, ctx: Command) -> bool:
        return self.board[1].owner == "the-host"
"""


def test_a_leader_that_missed_the_freeze_does_not_wait_again() -> None:
    world, _ = frozen_world()
    unaware, away = followers_of(world)
    away.crash()
    replica_of(unaware).cache.get("board", "a").frozen = ""
    lead(world, unaware)
    world.client(unaware.name).submit(Kind.SEND, "a", "claim", {"cell": 2, "owner": "ann"}, space="board")
    world.run_until(lambda: bool(replica_of(unaware).cache.get("board", "a").frozen), within_ms=3_000)


def test_a_follower_that_missed_the_freeze_does_not_delay_the_thaw() -> None:
    world, client = frozen_world()
    unaware, away = followers_of(world)
    away.crash()
    replica_of(unaware).cache.get("board", "a").frozen = ""
    assert claim(client, 2, "ann").failure is not None
    world.run(2_000)
    assert client.call(Kind.THAW, "a", "", order(unaware, 2), space="board", principal="root@acme").failure is None


@pytest.mark.slow
def test_a_decision_stands_when_a_member_of_the_majority_has_become_a_copy() -> None:
    """That member counts no less than if it were offline."""
    world, victim, _ = with_one_that_differs()
    leader = leader_of(world)
    third = next(node for node in followers_of(world) if node is not victim)
    assert claim(world.client(leader.name), 1, MARKER).failure is None
    world.run_until(lambda: bool(leader.core.replica_set.divergences.reports.all()) and bool(report_on(leader).right))
    victim.crash()
    world.run(2_000)
    replica_of(third).stored.copied_through = replica_of(third).applied
    lead(world, third)
    world.run(3_000)
    assert not replica_of(third).cache.unready.held
    assert report_on(third).remedy is Resolution.HEALING


@pytest.mark.slow
def test_a_report_that_is_open_since_an_earlier_epoch_repairs_the_present_history() -> None:
    world, victim, _ = with_one_that_differs(nodes=5, replication_factor=5)
    next(node for node in followers_of(world) if node is not victim).crash()
    client = world.client(leader_of(world).name)
    assert claim(client, 1, MARKER).failure is None
    world.run(1_000)
    assert erase(client, history=False).failure is None
    assert client.insist(Kind.CREATE, "a", space="board").failure is None
    assert claim(client, 1, MARKER).failure is None
    world.run(3_000)
    assert len(set(world.records("a", "board"))) == 1
    stored = [all_rows(replica_of(node).stored.history) for node in (victim, leader_of(world))]
    assert stored[0] == stored[1]


@pytest.mark.slow
def test_a_replica_that_alone_ran_the_last_command_is_repaired() -> None:
    """The others have deleted the document, so their record looks older."""
    world, _, _ = with_one_that_differs()
    client = world.client(leader_of(world).name)
    assert erase(client, history=False).failure is None
    client.deploy("board", Bundle("board", (("board.py", BOARD + MAY_GO),)).encode())
    assert client.insist(Kind.CREATE, "a", space="board").failure is None
    world.delay_ms = lambda sender, receiver, lane: 300.0 if lane is Lane.BULK else 0.0
    assert claim(client, 1, MARKER).failure is None
    assert client.call(Kind.DELETE, "a", space="board").failure is None
    assert claim(client, 2, "ann").failure is not None
    world.run(50)
    assert len({replica_of(node).cache.get("board", "a").applied_through for node in world.nodes.values()}) == 2
    world.run_until(lambda: healed(world), within_ms=5_000)
