"""Events for the placement controller: a long node outage, and a node that is drained or decommissioned.

They occur only in seeds with more nodes than replicas. The timers are short, so that operations that normally take minutes fit
into a run. These seeds have no gossip: a node counts as dead if most nodes report it. After healing, the controller must
finish: every shard has the right number of voters and no learners, and a decommissioned node is empty.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers.leaderships import Leaderships
from chaos.checkers.observer import Observer
from chaos.plans.faults import SAFETY_MS
from chaos.sim.randomness import Streams
from cluster.foundation.session.operations import Kind, Reply
from cluster.ids import SYSTEM_SHARD, NodeId
from cluster.node.core.placement.controller import ControllerRunner
from cluster.shard.map.nodes import MembershipState
from cluster.shard.placement.plan import Cause, Move, Plan, State
from cluster.shard.placement.rules import PlacementRules

if TYPE_CHECKING:
    from chaos.sim.world import World

PLACEMENT = 0.6
"""Share of the seeds with spare nodes in which the controller places replicas."""
DRAINED = 0.6
"""Share of these in which a node is drained or decommissioned."""
LOOK_MS = 100.0
NEVER_MS = float("inf")


@dataclass(frozen=True, slots=True)
class PlacementScenario:
    """The schedule of events for the placement controller in one run: a long node outage and an optional drain or decommission.

    dies_ms: when the node with index `dying` crashes. It stays down until all faults are healed.
    standing_ms: when the node with index `leaving` enters the membership state `standing`.
    standing: None if no node changes its state.
    """

    rules: PlacementRules
    dies_ms: float
    dying: int
    standing_ms: float
    leaving: int
    standing: MembershipState | None


def draw_placement(streams: Streams, nodes: int, factor: int) -> PlacementScenario | None:
    """Draw the placement events of a seed, if it has any."""
    source = streams.named("placement")
    if nodes <= factor or source.random() >= PLACEMENT:
        return None
    rules = PlacementRules(
        dead_after_ms=source.choice((200.0, 900.0)),
        warm_up_ms=2_000.0,
        moves_in_max=source.choice((1, 2)),
        moves_out_max=source.choice((1, 2)),
        handovers_max=source.choice((1, 8)),
        balance_after_ms=source.choice((300.0, 1_500.0)),
        away_share_max=0.4,
    )
    standing = source.choice((MembershipState.DRAINING, MembershipState.DECOMMISSIONING)) if source.random() < DRAINED else None
    dies_ms, standing_ms = round(source.uniform(50, SAFETY_MS * 0.4)), round(source.uniform(50, SAFETY_MS * 0.8))
    return PlacementScenario(rules, dies_ms, source.randrange(nodes), standing_ms, source.randrange(nodes), standing)


class PlacementEvents(Observer):
    """An observer that triggers placement events, counts the controller's rare decisions, and checks the final placement."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._placement = world.scenario.placement
        self._rules = world.scenario.rules
        self._leaderships = Leaderships(world)
        self._terms: set[int] = set()
        self._counted: set[tuple[int, int, str]] = set()
        self._standing_is_set = True

    def registry(self) -> dict[str, Any]:
        """The fields of the system document's creation that the controller needs: the nodes and the replication factor."""
        if self._rules is None:
            return {}
        ports = {"peer_port": 7401, "gossip_port": 7402, "client_port": 7400}
        nodes = [{"do": "register", "node": name, "directory": "", "host": name, **ports} for name in self.world.first_names]
        return {"nodes": nodes, "replication_factor": self.world.scenario.limits.replication_factor}

    def begin(self) -> None:
        placement, world = self._placement, self.world
        if self._rules is not None:
            world.after(LOOK_MS, "call", self._count_decisions)
        if placement is None:
            return
        world.after(placement.dies_ms, "call", self._kill_for_long, world.names[placement.dying])
        if placement.standing is not None:
            self._standing_is_set = False
            world.pause_task(placement.standing_ms, self._set_standing)

    def _kill_for_long(self, name: NodeId) -> None:
        node = self.world.nodes[name]
        self.world.note("dies", name, "for long")
        node.down_until_ms = NEVER_MS
        node.kill(1.0)

    def _set_standing(self) -> None:
        placement = self._placement
        assert placement is not None
        assert placement.standing is not None
        name = self.world.names[placement.leaving]
        self.world.note("told", name, placement.standing.name.lower())
        payload = msgspec.json.encode({"do": "standing", "node": name, "standing": int(placement.standing)})
        self.world.operate("node", Kind.SEND, payload, self._on_standing_set)

    def _on_standing_set(self, reply: Reply) -> None:
        self._standing_is_set = True

    def _controller(self) -> ControllerRunner | None:
        for node in self.world.running():
            replica = node.core.replicas.get(SYSTEM_SHARD)
            if replica is not None and replica.serves:
                return node.core.replica_set.placement.controller
        return None

    def _plan(self) -> Plan | None:
        controller = self._controller()
        return controller.plan if controller is not None else None

    def _count_decisions(self) -> None:
        """Count rare decisions, each once in a term."""
        self.world.after(LOOK_MS, "call", self._count_decisions)
        controller = self._controller()
        if controller is None or controller.plan is None or controller.view is None:
            return
        plan = controller.plan
        self._leaderships.planned(plan, controller.view)
        for order in plan.orders:
            name = _MARKS.get(order.cause, "")
            inherited = isinstance(order, Move) and plan.term not in self._terms and bool(self._terms)
            for mark in (name, "placement_inherited" if inherited and order.cause is not Cause.LEFT_OVER else ""):
                if mark and (plan.term, order.shard, mark) not in self._counted:
                    self._counted.add((plan.term, order.shard, mark))
                    self.world.marks[mark] += 1
        self._terms.add(plan.term)

    def behind(self) -> list[str]:
        """The controller's outstanding work."""
        if self._rules is None or self.world.avoided is not None:
            return []  # the controller may keep waiting for a faulty leader, because it looks healthy
        plan = self._plan()
        if not self._standing_is_set or plan is None:
            return ["the placement controller has not seen a node's new membership state, or has no plan yet"]
        if plan.standstill:
            return [f"placement is stalled: {plan.standstill}"]
        found = [f"placement orders {order}" for order in plan.orders]
        if plan.uneven and self.world.scenario.large is not None:
            found.append("replicas are waiting to be rebalanced")
        found += [
            f"placement of shard {shard} is {each.state.value}: {each.why}"
            for shard, each in plan.shards.items()
            if each.state in (State.WAITING, State.UNKNOWN)
        ]
        return found or self._misplaced(plan)

    def _misplaced(self, plan: Plan) -> list[str]:
        """Replicas that break the rules although the controller is finished. Shards that it reports as blocked are skipped."""
        world, factor = self.world, self.world.scenario.limits.replication_factor
        found = []
        for node in world.running():
            leaving = {
                each.node for each in node.core.metadata.current.nodes if each.standing >= MembershipState.DECOMMISSIONING
            }
            for shard, replica in node.core.replicas.items():
                if not replica.serves or shard in plan.shards:
                    continue
                now = replica.raft.configuration
                places = dict(now.places)
                if now.learners:
                    found.append(f"shard {shard} has learners that no move needs: {[places[each] for each in now.learners]}")
                if shard != SYSTEM_SHARD and len(now.voters) != factor:
                    found.append(f"shard {shard} has {len(now.voters)} voters instead of {factor}")
                found += [
                    f"{place} was decommissioned, but still has a replica of shard {shard}"
                    for place in places.values()
                    if place in leaving
                ]
        return found


_MARKS = {
    Cause.UNSAFE: "placement_rebuilds",
    Cause.DEAD: "placement_rebuilds",
    Cause.LEAVING: "placement_empties",
    Cause.LEADERS: "placement_evens_out",
    Cause.REPLICAS: "placement_evens_out",
    Cause.LEFT_OVER: "placement_takes_back",
}
