"""Tests for the conditions that block a drain or a decommission."""

from __future__ import annotations

import pytest

from cluster.ids import NodeId, ReplicaId, ShardId
from cluster.shard.map.map import Placement, Shard
from cluster.shard.placement.drain import Blocker, Impairment, RemainingNodes, blocks_decommission, blocks_drain

N1, N2, N3, N4, N5 = (NodeId(f"n{number}") for number in range(1, 6))


def shard(number: int, *nodes: NodeId) -> Shard:
    return Shard(ShardId(number), 0, 1, 1, tuple(Placement(ReplicaId(place), node) for place, node in enumerate(nodes, 1)))


def others(*alive: NodeId, drained: tuple[NodeId, ...] = (), factor: int = 3) -> RemainingNodes:
    return RemainingNodes(frozenset(alive), frozenset(alive) - frozenset(drained), factor)


def lacks(found: list[Blocker]) -> list[tuple[int, Impairment]]:
    return [(each.shard, each.lack) for each in found]


def test_with_a_spare_node_nothing_blocks_a_drain() -> None:
    assert blocks_decommission({N1}, [shard(1, N1, N2, N3)], others(N2, N3, N4), answering={N1}) == []


def test_without_a_spare_node_each_shard_that_would_be_under_replicated_is_named() -> None:
    """cockroach#76249: a decommission that cannot end must say what blocks it, before it begins."""
    found = blocks_decommission({N1}, [shard(1, N1, N2, N3), shard(2, N2, N3, N4)], others(N2, N3), answering={N1})
    assert lacks(found) == [(1, Impairment.REPLICAS)]
    assert "remaining voters: n2, n3" in found[0].why


def test_a_drained_node_is_no_spare() -> None:
    found = blocks_decommission({N1}, [shard(1, N1, N2, N3)], others(N2, N3, N4, drained=(N4,)), answering={N1})
    assert lacks(found) == [(1, Impairment.REPLICAS)]


def test_a_shard_that_has_no_quorum_now_can_not_be_changed() -> None:
    found = blocks_decommission({N1}, [shard(1, N1, N2, N3)], others(N4, N5), answering={N1})
    assert lacks(found) == [(1, Impairment.QUORUM)]
    assert "1 of its 3 voters are alive" in found[0].why


def test_a_dead_node_can_leave_while_the_others_are_a_majority() -> None:
    assert blocks_decommission({N1}, [shard(1, N1, N2, N3)], others(N2, N3, N4), answering=set()) == []
    found = blocks_decommission({N1}, [shard(1, N1, N2, N3)], others(N2, N4), answering=set())
    assert lacks(found) == [(1, Impairment.QUORUM)]


def test_more_voters_than_wanted_may_become_fewer() -> None:
    assert blocks_decommission({N1}, [shard(0, N1, N2, N3, N4, N5)], others(N2, N3, N4, N5), answering={N1}) == []


def test_one_node_of_a_cluster_of_one_stays() -> None:
    assert lacks(blocks_decommission({N1}, [shard(1, N1)], others(), answering={N1})) == [(1, Impairment.QUORUM)]


@pytest.mark.parametrize(
    ("alive", "drained", "expected"),
    [
        ((N2, N3), (), []),
        ((N2, N3), (N2,), []),
        ((N2, N3), (N2, N3), [(1, Impairment.LEADER)]),
        ((), (), [(1, Impairment.LEADER)]),
    ],
)
def test_a_node_is_drained_while_another_voter_may_lead(
    alive: tuple[NodeId, ...], drained: tuple[NodeId, ...], expected: list[tuple[int, Impairment]]
) -> None:
    assert lacks(blocks_drain({N1}, [shard(1, N1, N2, N3)], others(*alive, drained=drained))) == expected


def test_the_nodes_of_a_host_cannot_stand_in_for_each_other() -> None:
    shards, host = [shard(1, N1, N2, N3)], {N1, N2}
    assert lacks(blocks_drain(host, shards, others(N3, drained=(N3,)))) == [(1, Impairment.LEADER)]
    assert lacks(blocks_decommission(host, shards, others(N3, N4), answering=host)) == [(1, Impairment.REPLICAS)]
    assert lacks(blocks_decommission(host, shards, others(N3, N4, N5), answering=set())) == [(1, Impairment.QUORUM)]
    assert blocks_decommission(host, shards, others(N3, N4, N5), answering=host) == []
