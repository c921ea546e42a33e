"""Recovers shards in a world of pumps, by the same steps as an operator (`cluster.placement.recovery`)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import islice

from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.placement.recovery import RecoveryPlan, ShardRecovery, Survey, plan_recovery
from cluster.raft.lineage import next_line
from tests.pump.world import SimulatedNode, World

REASON = "two machines burnt down"


def names(*lost: str) -> frozenset[NodeId]:
    return frozenset(NodeId(name) for name in lost)


def surveys(world: World, lost: frozenset[NodeId]) -> list[Survey]:
    """The surveys of all nodes that are up."""
    return [node.pump.recovery.survey(lost) for node in world.nodes.values() if node.up]


def planned(world: World, *lost: str, only: frozenset[ShardId] = frozenset(), seen_by: Sequence[str] = ()) -> RecoveryPlan:
    """Make a plan. seen_by: the nodes that answer; all that are up by default."""
    answers = [each for each in surveys(world, names(*lost)) if not seen_by or each.node in seen_by]
    return plan_recovery(answers, names(*lost), only)


def survivors(world: World, lost: frozenset[NodeId]) -> list[SimulatedNode]:
    return [node for node in world.nodes.values() if node.up and node.name not in lost]


def recover(world: World, *lost: str, steps: int = 100, dated: bool = False) -> RecoveryPlan:
    """Carry out a plan. steps: stop after this many, like an operator whose command is interrupted. dated: number the new
    lines by the clock.
    """
    plan, gone = planned(world, *lost), names(*lost)
    if dated:
        plan = replace(plan, shards=tuple(replace(each, line=next_line(each.from_line, world.wall_ms)) for each in plan.shards))

    def carry_out() -> Iterator[None]:
        for node in survivors(world, gone):
            node.pump.recovery.bar(gone)
            yield
        for each in plan.shards[:1]:
            if each.shard == SYSTEM_SHARD:
                go_on(world, each)
                yield
        world.tell_system("recover", plan.record("alice@acme", REASON))
        if plan.unreported:
            world.run(100)  # the record reaches all survivors
            for report in plan.split_reports(survivors(world, gone)[0].directory.decisions.shard_map):
                world.tell_system("divided", report)
        yield
        for each in plan.shards:
            go_on(world, each)  # what went on before does not change
            yield

    for _ in islice(carry_out(), steps):
        world.run(5)
    return plan


def go_on(world: World, each: ShardRecovery) -> None:
    source = world.nodes[each.source]
    source.pump.recovery.recover(each, world.now_ms)
    world.run_until(lambda: each.shard in source.pump.replicas and source.pump.replicas[each.shard].serves)
