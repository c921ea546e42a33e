"""Tests that a recovery accounts for every node known to a survivor, and erases nothing on unknown nodes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.sim.bare_admin import BareClusterAccess, run_command
from cluster.errors import LossIncomplete
from cluster.ids import NodeId, ReplicaId, ShardId, Term
from cluster.node.core.replicas.missed_recovery import follows_unknown_recovery
from cluster.shard.messages.ready import InviteItem
from cluster.shard.recovery.planner import plan_recovery
from cluster.shard.recovery.sources import TERMS_SKIPPED
from cluster.tools.admin.recovery import Recovery
from tests.node.core.recoveries import REASON, Bare, command, names, recover, surveys
from tests.node.core.replicas.losses import LOST, SHARD, without_majority
from tests.node.core.world import tallies


def test_a_silent_node_must_be_named_although_no_survivor_knows_a_replica_there() -> None:
    world = without_majority()
    known, _ = surveys(world, LOST | {"n4"})
    known = replace(known, heard=frozenset())
    with pytest.raises(LossIncomplete, match=r"--lost n2,n3,n4$") as refusal:
        plan_recovery([known], LOST)
    assert refusal.value.details["missing"] == "n4"
    assert plan_recovery([known], LOST | {"n4"}).shards
    assert plan_recovery([replace(known, removed=names("n4"))], LOST).shards


def test_a_node_that_only_another_survivor_lists_is_surveyed() -> None:
    class Outdated(BareClusterAccess):
        async def _answer(self, node, method, request):
            answer = await super()._answer(node, method, request)
            if method == "ListNodes" and node.core.node == "n1":
                answer["nodes"] = [each for each in answer["nodes"] if each["node_id"] != "n5"]
            return answer | {"peers": ["n4"]} if method == "SurveyReplicas" and node.core.node == "n1" else answer

    world, client = tallies("a", nodes=3, shards=1, registry=True)
    for name in ("n4", "n5"):
        world.join(name, client)
        world.run(500)
    for name in LOST:
        world.nodes[name].crash()
    world.run(3_000)
    nodes = {node.name: Bare(node) for node in world.nodes.values() if node.up}
    way = Outdated(["n1"], lambda principal: {}, nodes=nodes, now_ms=lambda: world.now_ms, operator_ms=lambda: 0)
    assert run_command(Recovery(way.routes, LOST).plan(), world.run).shards


def test_a_node_that_answers_only_during_the_recovery_fences_the_lost_nodes_too() -> None:
    world = without_majority()
    work = command(world, *LOST)
    plan = run_command(work.plan(), world.run)
    del work._survivors["n4"]
    run_command(work.carry_out(plan, REASON, lambda step: None), world.run)
    assert world.nodes["n4"].core.context.barred == LOST


@pytest.mark.slow
def test_a_node_that_was_not_surveyed_keeps_its_replicas_and_stops() -> None:
    recovered = without_majority()
    recover(recovered, *LOST)
    metadata = recovered.nodes["n1"].core.metadata.current
    world, _ = tallies("a", nodes=3, shards=1, registry=True)
    core = world.nodes["n1"].core
    replica = core.replicas[SHARD]
    invitation = InviteItem(replica.shard, ReplicaId(1_000_001), Term(TERMS_SKIPPED + 1))
    core.replica_set.lifecycle.on_invite(NodeId("n2"), invitation, world.now_ms)
    assert not core.metadata_sync.take(metadata)
    assert core.replicas[SHARD] is replica
    assert "keep its data directory" in core.fenced


def test_the_record_of_a_recovery_covers_only_its_own_shards() -> None:
    world = without_majority()
    recover(world, *LOST)
    metadata = world.nodes["n1"].core.metadata.current
    old = Term(TERMS_SKIPPED + 1), Term(1), ReplicaId(1)
    assert not follows_unknown_recovery(SHARD, *old, metadata)
    assert follows_unknown_recovery(ShardId(2), *old, metadata)
