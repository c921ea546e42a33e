"""Tests that buggify sites trigger only behavior that the product could exhibit on its own."""

from __future__ import annotations

import random
from types import SimpleNamespace
from typing import Any

import pytest

from chaos.sim.buggify import SITES
from cluster.shard.compaction import CompactionConfig
from cluster.shard.proposals.connections import GRACE_MS
from tests.node.core.lobby import leader_of, view, watch, with_lobby


@pytest.mark.parametrize("site", ["early_checkpoint", "early_compaction"])
def test_a_new_leader_finds_a_connection_just_checkpointed_by_a_buggify_site(site: str) -> None:
    """For a moment, the record is neither among the unsaved ones nor on disk."""
    world, _ = with_lobby(compaction=CompactionConfig(kept_entries=0))
    dying, shard = leader_of(world), world.shard_of("one", "lobby")
    watch(world.client(dying.name), "eve")
    world.run(200)
    others = world.others(dying)
    dying.crash()
    world.run_until(lambda: any((alarms := node.core.replicas[shard].leader_tasks.alarms) and alarms.unread for node in others))
    leader = leader_of(world)
    replica = leader.core.replicas[shard]
    assert replica.cache.unsaved
    node: Any = SimpleNamespace(core=leader.core, clock_ms=world.now_ms)
    assert SITES[site](node, replica, random.Random(0))
    assert not replica.cache.unsaved
    world.run(2 * GRACE_MS)
    assert view(world.client(leader.name))["here"] == []
