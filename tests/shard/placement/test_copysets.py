"""Tests that large clusters keep their replicas on few copysets, at a bounded cost in moves."""

from __future__ import annotations

import random
from collections import Counter
from itertools import permutations

import pytest

from cluster.ids import NodeId, ShardId
from cluster.shard.map.nodes import MembershipState
from cluster.shard.placement.view import Liveness
from tests.seeds import seeds, share
from tests.shard.placement.executor import Executor, node

pytestmark = pytest.mark.slow


def join(cluster: Executor, count: int, zones: int = 1) -> int:
    """Add nodes, and return the number of moves until the cluster has settled."""
    for number in range(len(cluster.nodes), len(cluster.nodes) + count):
        cluster.nodes[NodeId(f"n{number}")] = node(f"n{number}", f"z{number % zones}")
    return moves_to_settle(cluster)


def moves_to_settle(cluster: Executor) -> int:
    cluster.moves.clear()
    cluster.settle(5_000)
    return cluster.moves["moves"]


def grown(nodes: int, shards: int, zones: int = 1) -> Executor:
    first = {f"n{number}": node(f"n{number}", f"z{number % zones}") for number in range(6)}
    cluster = Executor(first, {shard: [f"n{(shard + step) % 6}" for step in range(3)] for shard in range(1, shards + 1)})
    join(cluster, nodes - 6, zones)
    return cluster


def scattered(nodes: int, per_node: int) -> Executor:
    """A balanced cluster whose replicas are placed at random."""
    source, names = random.Random(1), [f"n{number}" for number in range(nodes)]
    orders = [source.sample(names, nodes) for _ in range(per_node)]
    placements = [order[at : at + 3] for order in orders for at in range(0, nodes, 3)]
    return Executor({name: node(name, "z0") for name in names}, dict(enumerate(placements, 1)))


def copysets(cluster: Executor) -> set[frozenset[NodeId]]:
    return {frozenset(shard.voters) for shard in cluster.shards.values()}


def partners(cluster: Executor) -> Counter[NodeId]:
    return Counter(one for one, _ in {pair for copyset in copysets(cluster) for pair in permutations(copyset, 2)})


@pytest.mark.parametrize(("shards", "zones"), [(24, 3), (48, 1)])
def test_copysets_do_not_grow_with_the_shards(shards: int, zones: int) -> None:
    cluster = grown(20, shards, zones)
    assert cluster.plan.settled
    assert len(copysets(cluster)) <= 12
    assert max(partners(cluster).values()) <= 3
    assert max(cluster.counts().values()) <= shards // 6


@pytest.mark.extended
def test_a_join_costs_a_few_times_the_share_of_the_new_node() -> None:
    cluster = grown(18, 48)
    for _ in range(3):
        assert join(cluster, 1) <= 4 * 8
        assert max(partners(cluster).values()) <= 3
        assert min(cluster.counts().values()) >= 6


@pytest.mark.extended
def test_a_scattered_cluster_is_not_reshuffled_by_an_upgrade_or_a_join() -> None:
    cluster = scattered(30, 6)
    assert moves_to_settle(cluster) == 0
    assert join(cluster, 1) <= 4 * 6
    assert set(cluster.counts().values()) == {5, 6}


@pytest.mark.extended
def test_a_drain_moves_no_replica() -> None:
    cluster = grown(14, 24, zones=3)
    for name in cluster.nodes:
        for standing in (MembershipState.DRAINING, MembershipState.ACTIVE):
            cluster.change(name, standing=standing)
            assert moves_to_settle(cluster) == 0


def test_new_nodes_get_replicas_while_every_shard_has_one_on_a_full_disk() -> None:
    cluster = Executor({name: node(name, "z0") for name in "abc"}, {shard: list("abc") for shard in range(1, 13)})
    cluster.fill("a")
    join(cluster, 10)
    assert min(cluster.counts().values()) == 2


@pytest.mark.parametrize("seed", seeds(share(range(2), 1)))
def test_rebalancing_terminates_after_any_interruptions(seed: int) -> None:
    source = random.Random(seed)
    zones, hosts, factor = source.randint(1, 4), source.randint(3, 12), source.choice((3, 3, 5))
    places = {f"n{number}": source.randrange(hosts) for number in range(source.randint(3 * factor + 1, 22))}
    names = list(places)
    first = names[: source.randint(factor, len(names))]
    cluster = Executor(
        {name: node(name, f"z{host % zones}", f"h{host}") for name, host in places.items()},
        {shard: source.sample(first, factor) for shard in range(source.randint(2, 24))},
        replication_factor=factor,
    )
    cluster.run(source.randrange(20))
    cluster.elect_controller()
    cluster.shards[ShardId(1)].held = source.choice(("", "an operator is moving it"))
    cluster.change(source.choice(names), standing=source.choice((MembershipState.ACTIVE, MembershipState.DRAINING)))
    cluster.run(source.randrange(20))
    cluster.change(source.choice(names), liveness=source.choice((Liveness.ALIVE, Liveness.DEAD)))
    cluster.settle()
    cluster.elect_controller()
    assert moves_to_settle(cluster) == 0
