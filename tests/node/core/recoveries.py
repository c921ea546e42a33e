"""Helpers that run `moot shards recover` against a simulated cluster of node cores."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import count

from msgspec.structs import replace

from chaos.sim.bare_admin import places_of, run_command
from cluster.foundation.session.operations import Operation, Reply
from cluster.ids import NodeId, ShardId
from cluster.node.restore.catalog.catalog import Archive
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.shard.recovery.plan import RecoveryPlan, ShardRecovery
from cluster.shard.recovery.planner import plan_recovery
from cluster.shard.recovery.surveys import Survey
from cluster.tools.admin.recovery import Recovery
from tests.node.core.world import SimulatedNode, World

REASON = "two machines burnt down"


class Interrupted(Exception):
    """An exception that simulates the operator pressing Ctrl-C."""


class Bare:
    """An adapter that presents a simulated node as a `BareNode`."""

    def __init__(self, node: SimulatedNode) -> None:
        self.node, self.core, self.engine, self.turn = node, node.core, node.engine, node.turn

    def call(self, operation: Operation) -> Reply:
        client = self.node.world.client(self.node.name)
        client.submit_all(replace(operation))
        return client.reply_to(operation.id)


def names(*lost: str) -> frozenset[NodeId]:
    return frozenset(NodeId(name) for name in lost)


def surveys(world: World, lost: frozenset[NodeId]) -> list[Survey]:
    """The surveys of all nodes that are up."""
    return [node.core.replica_set.recovery.survey(lost) for node in world.nodes.values() if node.up]


def planned(world: World, *lost: str, only: frozenset[ShardId] = frozenset(), seen_by: Sequence[str] = ()) -> RecoveryPlan:
    """Make a plan. seen_by: the nodes that answer; all that are up by default."""
    answers = [each for each in surveys(world, names(*lost)) if not seen_by or each.node in seen_by]
    return plan_recovery(answers, names(*lost), only)


def survivors(world: World, lost: frozenset[NodeId]) -> list[SimulatedNode]:
    return [node for node in world.nodes.values() if node.up and node.name not in lost]


def command(world: World, *lost: str, store=None, dated: bool = False, only: frozenset[ShardId] = frozenset()) -> Recovery:
    """The command, before it has a plan. store: for `--archive`. dated: number new timelines by the clock, not from 1."""
    nodes = {node.name: Bare(node) for node in survivors(world, names(*lost))}
    places = places_of(nodes, lambda: world.now_ms, lambda: world.wall_ms if dated else 0)
    return Recovery(places, names(*lost), only, None if store is None else lambda cluster: Archive(store, cluster))


def recover(world: World, *lost: str, steps: int = 0, store=None, **options) -> RecoveryPlan:
    """Run the command with `--give-up`, and return its first plan. steps: interrupt it after this many."""
    work, done = command(world, *lost, store=store, **options), count(1)
    pass_time = world.run if store is None else store.run

    def on_step(step: str) -> None:
        if next(done) == steps:
            raise Interrupted

    plan = run_command(work.plan(), pass_time)
    with suppress(Interrupted):
        run_command(work.carry_out(plan, REASON, on_step), pass_time)
    world.run(5)
    return plan


def recovered_epoch(world: World, key: str) -> int:
    """The first epoch of a document in the timeline that a recovery of its shard has begun."""
    shard = survivors(world, names())[0].core.routing.shard_of("tally", key)
    timeline = world.leader_of(shard).core.replicas[shard].raft.configuration.lineage.timeline
    assert timeline > 0, f"shard {shard} was not recovered"
    return timeline * EPOCHS_SKIPPED + 1


def go_on(world: World, each: ShardRecovery) -> None:
    source = world.nodes[each.source]
    source.core.replica_set.recovery.recover(each, world.now_ms)
    world.run_until(lambda: each.shard in source.core.replicas and source.core.replicas[each.shard].serves)
