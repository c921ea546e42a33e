"""Carries out the action of a trigger with the ordinary faults and operators.

A step is observed in the middle of a turn. An action takes effect there only if it calls no node core. All others follow as the
next event.

Invariant: every fault ends within the safety phase, and no second node loses synced data.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.plans import faults
from chaos.plans.aimed import Action, Target, Trigger
from chaos.plans.faults import CRASH_POINTS, Fault, Link
from chaos.sim import buggify
from chaos.sim.aimed.steps import Step
from chaos.sim.operator import OperatorTask
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core.node_core import NodeCore
from cluster.shard.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.aimed.world import AimedWorld

SHARDS_MAX: Final = 6
"""More shards make a run slow, and leave each with few documents."""
_WITHIN_TURN: Final = (Action.CRASH, Action.PARTITION, Action.CONGEST, Action.REORDER, Action.HOLD)
_ROUNDING_MS: Final = 0.001
"""A node does not restart before its fault's end, so the end must not be rounded down."""


class Firing:
    """One execution of a trigger. It has a method for each `Action`."""

    def __init__(self, world: AimedWorld, trigger: Trigger, step: Step) -> None:
        self._world = world
        self._trigger = trigger
        self._step = step
        self._source = world.streams.named(f"aimed/{trigger}")
        start_ms = world.now_ms - world.began_ms + trigger.delay_ms
        self._span = start_ms, min(start_ms + trigger.lasts_ms, world.plan.lasts_ms)
        shard_map = world.splits.shard_map
        shard = shard_map.shard_of(*step.document) if step.document is not None else step.shard
        other = self._source.choice(shard_map.shards[1:]).shard
        self._shard = shard if shard is not None and shard_map.get(shard) is not None else other
        self._data_shard = other if self._shard == SYSTEM_SHARD else self._shard
        known = {Target.NODE: step.node, Target.PEER: step.peer, Target.LEADER: self._leader(self._shard)}
        self._node = known.get(trigger.target) or self._source.choice(world.names)

    def start(self) -> None:
        """Run or schedule the action."""
        action = getattr(self, self._trigger.action.value)
        if self._trigger.action in _WITHIN_TURN and not self._trigger.delay_ms:
            action()
        else:
            self._world.after(self._trigger.delay_ms, "call", action)

    def _leader(self, shard: ShardId) -> NodeId | None:
        held = (node.core.replicas.get(shard) for node in self._world.running())
        return next((replica.node for replica in held if replica is not None and replica.leads), None)

    # -- faults ------------------------------------------------------------------------------------------------------

    def _inject(self, fault: Fault) -> None:
        self._world.injector.begin(fault)
        self._world.after(fault.end_ms - fault.start_ms + _ROUNDING_MS, "end", fault)

    def _links(self) -> tuple[Link, ...]:
        """The links of the step's message or all links of the target, in one or both directions."""
        outward = tuple((self._node, other) for other in self._world.names if other != self._node)
        if self._step.peer is not None and self._source.random() < 0.5:
            outward = ((self._step.node, self._step.peer),)
        inward = tuple((other, one) for one, other in outward)
        return self._source.choice((outward, inward, outward + inward, outward + inward))

    def crash(self) -> None:
        """Crash the target in its current or next turn."""
        pick = self._source.choice
        point = pick([each for each in CRASH_POINTS if each != "anywhere"])
        self._inject(faults.Crash(*self._span, self._node, point, pick((0.0, 0.5, 1.0)), self._source.random() < 0.3))

    def cut_power(self) -> None:
        start_ms, end_ms = self._span
        self._inject(faults.PowerLoss(start_ms, min(end_ms, start_ms + 200.0), self._source.choice((0.0, 0.5, 1.0))))

    def pause(self) -> None:
        self._inject(faults.Pause(*self._span, self._node))

    def partition(self) -> None:
        self._inject(faults.Partition(*self._span, self._links(), self._source.choice((50.0, 500.0, 5_000.0))))

    def disconnect(self) -> None:
        self._inject(faults.Break(*self._span, self._links()))

    def congest(self) -> None:
        self._inject(faults.Congested(*self._span, self._links()))

    def reorder(self) -> None:
        """Lose, duplicate or reorder the frames of the next few milliseconds, if their protocol must tolerate that."""
        start_ms, end_ms = self._span
        rates = self._source.choice(((1.0, 0.0, 0.0), (0.0, 1.0, 0.0), (0.0, 0.0, 1.0)))
        late_ms = min(self._trigger.lasts_ms, 1_000.0)
        self._inject(faults.Unruly(start_ms, min(end_ms, start_ms + 10.0), self._links(), *rates, late_ms, False))

    def hold(self) -> None:
        """Delay the step while heartbeats continue. If it is too late for that, delay the target's disk syncs."""
        start_ms, end_ms = self._span
        if self._step.held_ms is None or self._trigger.delay_ms:
            self._inject(faults.SlowSync(start_ms, min(end_ms, start_ms + 10.0), self._node, end_ms - start_ms))
        else:
            self._step.held_ms = end_ms - start_ms

    def fill_disk(self) -> None:
        """Fill the target's disk, or all disks, so that leadership has nowhere to go."""
        nearly = self._source.random() < 0.25
        for name in self._world.names if self._source.random() < 0.3 else [self._node]:
            self._inject(faults.HighWater(*self._span, name) if nearly else faults.NoRoom(*self._span, name))

    def fail_disk(self) -> None:
        family = self._source.choice((None, *Family))
        reads = faults.ReadsFail(*self._span, self._node, family)
        self._inject(reads if self._source.random() < 0.75 else faults.SyncFails(*self._span, self._node))

    def corrupt(self) -> None:
        """Corrupt more data on the node that the scenario corrupts, if there is one."""
        victim = next((each.node for each in self._world.scenario.faults if isinstance(each, faults.BitFlip)), None)
        if victim is not None:
            self._inject(faults.BitFlip(*self._span, victim, Family.RECORDS))
            self._inject(faults.FileRot(*self._span, victim))

    # -- other mechanisms --------------------------------------------------------------------------------------------

    def change_leader(self) -> None:
        self._world.operator.begin(OperatorTask(self._span[0], self._shard, 0, self._source.randrange(12), handover=True))

    def split(self) -> None:
        """Split the shard, if the scenario has splits. Checkers are stricter without them."""
        splits = self._world.splits
        if self._world.scenario.splits_ms and len(splits.shard_map.shards) < SHARDS_MAX:
            splits.split(self._data_shard)

    def move(self) -> None:
        """Move the target's replica, or another one if it has none. In a membership scenario, only the controller may do so."""
        if self._world.scenario.story is None:
            voters = self._world.operator.voters(self._data_shard)
            leaving = voters.index(self._node) if self._node in voters else self._source.randrange(12)
            joining = self._source.randrange(12)
            self._world.operator.begin(OperatorTask(self._span[0], self._data_shard, leaving, joining, handover=False))

    def snapshot(self) -> None:
        self._fire_sites(self._leader(self._shard) or self._node, buggify.forced_snapshot)

    def compact(self) -> None:
        self._fire_sites(self._node, buggify.early_checkpoint, buggify.early_compaction, buggify.early_housekeeping)

    def _fire_sites(self, name: NodeId, *sites: buggify.Site) -> None:
        node = self._world.nodes[name]

        def fire(core: NodeCore, now_ms: float) -> None:
            replica = core.replicas.get(self._shard)
            if replica is not None and replica.health.may_lead:
                for site in sites:
                    site(node, replica, self._source)
                core.replica_changed(replica, now_ms)

        node.ask(fire)

    def read(self) -> None:
        """Read the step's document and others of its shard, which loads cold documents and upgrades outdated ones."""
        names = self._world.documents_of(self._data_shard)
        # A read can create a missing document, and would then take the key of a pending fork.
        own = None if self._step.name in ("submitted_fork", "appended_fork") else self._step.document
        for name in (own, *self._source.sample(names, min(len(names), 6))):
            if name is not None:
                self._world.triggers.read(name)

    def resume(self) -> None:
        """Make uploads, erasures, repairs, deployments and drains take their next step now."""
        self._world.resume_tasks()
