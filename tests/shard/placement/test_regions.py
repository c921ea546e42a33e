"""Tests placement across regions on generated clusters, and that clusters without regions are not affected by the label."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import replace

import pytest

from chaos.checkers.failure_domains import avoidable_risk
from cluster.shard.placement import domains
from cluster.shard.placement.view import Liveness
from tests.seeds import first_seed
from tests.shard.placement.executor import Executor, node

SEEDS = range(first_seed(), first_seed() + 25)


def draw_cluster(source: random.Random, *, unlabeled: float = 0.0) -> Executor:
    """Return a cluster without regions. The labels of its zones and hosts repeat in wider domains."""

    def label(letters: str) -> str:
        return "" if source.random() < unlabeled else source.choice(letters)

    zones = "abcd"[: source.randint(1, 4)]
    views = {f"n{at}": node(f"n{at}", label(zones), label("hij")) for at in range(source.randint(5, 12))}
    factor = source.choice((3, 3, 5))
    placements = {shard: source.sample(sorted(views), factor) for shard in range(7)}
    return Executor(views, placements, replication_factor=factor)


def paths(cluster: Executor, regions: dict[str, str]) -> list[dict[str, str]]:
    """Return the true region, zone and host of each node."""
    full = {name: (regions[name], view.zone, view.host) for name, view in cluster.nodes.items()}
    return [{name: "/".join(path[:depth]) for name, path in full.items()} for depth in (1, 2, 3)]


def risks(cluster: Executor, levels: list[dict[str, str]]) -> set[tuple[int, int]]:
    """Return each shard and level at which one domain has at least half of the voters."""
    return {
        (shard.id, depth)
        for shard in cluster.shards.values()
        for depth, names in enumerate(levels)
        if 2 * max(Counter(names[voter] for voter in shard.voters).values()) >= len(shard.voters)
    }


@pytest.mark.parametrize("seed", SEEDS)
def test_adding_regions_node_by_node_removes_every_avoidable_risk_and_never_adds_one(seed: int) -> None:
    source = random.Random(seed)
    cluster = draw_cluster(source)
    cluster.settle()
    names = ("eu", "us", "ap", "sa")[: source.randint(1, 4)]
    regions = {name: source.choice(names) for name in cluster.nodes}
    levels = paths(cluster, regions)

    def step() -> None:
        before = risks(cluster, levels)
        cluster.step()
        assert risks(cluster, levels) <= before

    for name in source.sample(sorted(regions), len(regions)):
        cluster.kill(name)
        step()
        cluster.nodes[name] = replace(cluster.nodes[name], region=regions[name])
        cluster.change(name, liveness=Liveness.ALIVE)
        for _ in range(source.choice((1, 8))):
            step()
    while cluster.plan.orders or cluster.plan.again_ms < float("inf"):
        assert cluster.now_ms < 1e6, "placement converges"
        step()

    for shard in cluster.shards.values():
        for names_at_level in levels:
            assert not avoidable_risk(shard.id, shard.voters, names_at_level, cluster.settings.replication_factor)


def test_a_node_without_a_region_gets_replicas_only_if_a_repair_needs_it() -> None:
    labels = {"a": "eu", "b": "us", "c": "ap", "d": "eu", "e": "ap", "f": ""}
    views = {name: node(name, name, region=region) for name, region in labels.items()}
    cluster = Executor(views, {shard: list("abc") for shard in range(1, 7)})
    cluster.settle()
    assert not cluster.moves["moves"]
    assert "no region label" in cluster.plan.nodes["f"].why

    cluster.kill("c")
    cluster.settle()
    assert cluster.counts()["c"] == cluster.counts()["d"] == 0


class ZonesAndHosts(domains.FailureDomains):
    """The rule of release 0.8.0, which has no regions."""

    def __init__(self, labels, running) -> None:
        self.without_region = []
        self._labels = labels
        self.levels = {"region": dict.fromkeys(labels, ""), "zone": {name: each.zone for name, each in labels.items()}}

    def crowding(self, voters):
        known = [self._labels[voter] for voter in voters if voter in self._labels]
        zones = Counter(each.zone for each in known if each.zone)
        hosts = Counter((each.zone, each.host) for each in known if each.host)
        return 0, *[sum(count * (count - 1) // 2 for count in counts.values()) for counts in (zones, hosts)]

    def exposure(self, voters):
        zones = [self._labels[voter].zone for voter in voters]
        hosts = [self._labels[voter].host and f"{self._labels[voter].zone}/{self._labels[voter].host}" for voter in voters]
        return tuple("" in names or 2 * max(Counter(names).values()) >= len(names) for names in (zones, hosts))

    def improved_level(self, before, after):
        return "zone" if after[1] < before[1] else "host"


def orders_of(seed: int) -> list[object]:
    """Return all orders while a cluster without regions settles, loses a node and gets it back."""
    cluster = draw_cluster(random.Random(seed), unlabeled=seed % 2 / 4)
    orders: list[object] = []
    for liveness, steps in ((Liveness.ALIVE, 15), (Liveness.DEAD, 30), (Liveness.ALIVE, 15)):
        cluster.change("n0", liveness=liveness)
        orders += [cluster.step().orders for _ in range(steps)]
    return orders


@pytest.mark.parametrize("seed", SEEDS[:12])
def test_a_cluster_without_regions_gets_the_orders_of_the_previous_release(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    orders = orders_of(seed)
    monkeypatch.setattr("cluster.shard.placement.draft.FailureDomains", ZonesAndHosts)
    assert orders == orders_of(seed)
    assert any(orders)
