"""A model cluster without a network, whose shard leaders execute a placement plan step by step using `next_step`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Mapping
from dataclasses import dataclass, field, replace

from cluster.errors import InvalidRequest
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.raft.configuration import highest_of, leave_joint, next_configuration
from cluster.raft.messages import Configuration
from cluster.shard.map.map import Split
from cluster.shard.map.nodes import MembershipState, PlacementSettings
from cluster.shard.messages.placement import Callers, Weight
from cluster.shard.placement.controller import Controller
from cluster.shard.placement.move import CATCH_UP_ENTRIES, Action, ConfigurationStatus, Member, next_step
from cluster.shard.placement.plan import Move, Plan, Transfer
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.placement.view import ClusterView, Liveness, NodeView, ShardReport

LAST = LogIndex(5_000)
STEP_MS = 1_000.0
RULES = PlacementRules(dead_after_ms=20_000.0, warm_up_ms=10_000.0, balance_after_ms=5_000.0)


@dataclass
class Shard:
    """A model of one shard.

    now: its current configuration.
    leader: None while a majority is offline.
    filled: the learners that have caught up.
    """

    id: ShardId
    now: Configuration
    leader: NodeId | None
    index: int = 1
    filled: set[NodeId] = field(default_factory=set)
    held: str = ""
    weight: Weight | None = None
    callers: Callers = ()

    @property
    def voters(self) -> list[NodeId]:
        return [node for replica, node in self.now.places if replica in self.now.voters]

    @property
    def nodes(self) -> list[NodeId]:
        return [node for _, node in self.now.places]

    def status(self) -> ConfigurationStatus:
        members = []
        for replica, node in self.now.places:
            lag = CATCH_UP_ENTRIES + 1 if replica in self.now.learners and node not in self.filled else 0
            members.append(Member(replica, node, LogIndex(LAST - lag), lag))
        return ConfigurationStatus(
            shard=self.id,
            index=LogIndex(self.index),
            committed=True,
            voters=self.now.voters,
            learners=self.now.learners,
            outgoing=self.now.outgoing,
            highest=highest_of(self.now),
            members=tuple(members),
            leader=self.leader,
            leads=self.leader is not None,
            last_index=LAST,
            transferring_to=None,
        )


class Executor:
    """A model cluster that executes placement plans.

    `run` advances time. After each change it asserts that the change cost no shard its quorum, and that no shard has two
    replicas on one node or two concurrent moves.

    nodes: the nodes, which tests may modify.
    """

    def __init__(self, nodes: Mapping[str, NodeView], placements: Mapping[int, list[str]], **settings: object) -> None:
        self.nodes: dict[NodeId, NodeView] = {NodeId(name): view for name, view in nodes.items()}
        self.settings = PlacementSettings(**settings)  # type: ignore[arg-type]
        self.shards: dict[ShardId, Shard] = {}
        for number, names in placements.items():
            places = tuple((ReplicaId(replica), NodeId(name)) for replica, name in enumerate(names, 1))
            now = Configuration(tuple(replica for replica, _ in places), places=places)
            self.shards[ShardId(number)] = Shard(ShardId(number), now, NodeId(names[0]))
        self.controller = Controller(RULES)
        self.now_ms = 0.0
        self.term, self.led_since_ms = Term(1), 0.0
        self.silent: set[ShardId] = set()
        """Shards whose leaders report nothing."""
        self.deaf: set[NodeId] = set()
        """Nodes that hear everybody, whatever gossip says."""
        self.splits: list[Split] = []
        """Planned, and carried out when a test says so."""
        self.expects_hosts = False
        self.round_trips_ms: dict[NodeId, dict[NodeId, float]] = {}
        self.moves: Counter[str] = Counter()
        self.plan = made(self.controller.plan(self.view(), self.now_ms))

    # -- what happens to nodes ---------------------------------------------------------------------------------------

    def change(self, name: str, *, liveness: Liveness | None = None, standing: MembershipState | None = None) -> None:
        view = self.nodes[NodeId(name)]
        if liveness is not None:
            view = replace(view, liveness=liveness, since_ms=self.now_ms)
        if standing is not None:
            view = replace(view, standing=standing)
        self.nodes[NodeId(name)] = view
        self.elect()

    def fill(self, *names: str, full: bool = True) -> None:
        """The disks of these nodes are full, or have room again."""
        for name in names:
            self.nodes[NodeId(name)] = replace(self.nodes[NodeId(name)], full=full)

    def set_clocks(self, **ahead_ms: float) -> None:
        """How far the clocks of these nodes are ahead; all others are right."""
        for name, view in self.nodes.items():
            self.nodes[name] = replace(view, clock_ahead_ms=ahead_ms.get(name, 0.0))

    def kill(self, *names: str) -> None:
        for name in names:
            self.change(name, liveness=Liveness.DEAD)

    def remove(self, name: str) -> None:
        del self.nodes[NodeId(name)]
        self.elect()

    def away(self, node: NodeId) -> bool:
        return node not in self.nodes or self.nodes[node].liveness.away

    def elect(self) -> None:
        """Shards get leaders as Raft would give them some."""
        for shard in self.shards.values():
            there = [node for node in shard.voters if not self.away(node)]
            if len(there) <= len(shard.voters) // 2:
                shard.leader = None
            elif shard.leader not in there:
                shard.leader = min(there)

    # -- time --------------------------------------------------------------------------------------------------------

    def view(self) -> ClusterView:
        reports: dict[ShardId, ShardReport | None] = {}
        for shard in self.shards.values():
            known = shard.leader is not None and shard.id not in self.silent
            reports[shard.id] = ShardReport(shard.status(), shard.held, shard.weight, shard.callers) if known else None
        unheard = {
            node: {other: view.since_ms for other, view in self.nodes.items() if view.liveness.away}
            for node in self.nodes
            if node not in self.deaf and not self.away(node)
        }
        wall_ms = int(self.now_ms) + 1_000_000
        view = ClusterView(
            self.term, self.led_since_ms, wall_ms, self.nodes, reports, unheard, self.settings, tuple(self.splits)
        )
        return replace(view, expects_hosts=self.expects_hosts, round_trips_ms=self.round_trips_ms)

    def elect_controller(self) -> None:
        """Another node leads the system shard, and knows nothing of what the one before remembered."""
        self.controller = Controller(RULES)
        self.term, self.led_since_ms = Term(self.term + 1), self.now_ms

    def step(self) -> Plan:
        """A second passes: learners receive, a plan is made, and each leader takes one step of what it orders."""
        self.now_ms += STEP_MS
        for shard in self.shards.values():
            shard.filled.update(node for node in shard.nodes if not self.away(node))
        before = self.plan
        self.plan = made(self.controller.plan(self.view(), self.now_ms))
        assert self.plan.again_ms > self.now_ms, "a plan never asks to be made again at once"
        ordered = [order.shard for order in self.plan.orders]
        assert len(ordered) == len(set(ordered)), "one order a shard"
        self._check_room(before)
        for wanted in self.plan.splits:
            assert wanted.shard not in ordered, "a shard that is split does not move"
            assert all(wanted.shard != split.shard for split in self.splits), "one plan a shard"
            child = ShardId(1 + max([*self.shards, *(split.child for split in self.splits)]))
            self.splits.append(Split(wanted.shard, wanted.at, child))
            self.moves["splits"] += 1
        for order in self.plan.orders:
            shard = self.shards[order.shard]
            if isinstance(order, Transfer):
                assert order.to in shard.voters
                assert not self.away(order.to)
                shard.leader = order.to
                shard.callers = ()
                self.moves["transfers"] += 1
            else:
                self._take(shard, order)
        self.elect()
        return self.plan

    def divide(self) -> None:
        """What is planned comes about: each child stands where its parent does, and whoever leads that leads both."""
        for split in self.splits:
            parent = self.shards[split.shard]
            self.shards[split.child] = Shard(split.child, parent.now, parent.leader)
        self.splits = []

    def _check_room(self, before: Plan) -> None:
        """Moves that begin now find room where they go and where they are sent from."""
        begun = [
            order
            for order in self.plan.orders
            if isinstance(order, Move) and order.joining is not None and order.joining not in self.shards[order.shard].nodes
        ]
        joins = Counter(order.joining for order in begun)
        sends = Counter(self.shards[order.shard].leader for order in begun)
        assert all(count <= RULES.moves_in_max for count in joins.values())
        assert all(count <= RULES.moves_out_max for count in sends.values())

    def _take(self, shard: Shard, order: Move) -> None:
        try:
            step = next_step(shard.status(), order.leaving, order.joining)
        except InvalidRequest as refusal:
            raise AssertionError(f"{order} cannot be: {refusal}") from refusal
        if step.action is not Action.CHANGE:
            return
        there_before = self._quorum(shard)
        fresh = [node for _, node in step.places]
        shard.filled -= set(fresh)
        shard.now = next_configuration(shard.now, step.voters, step.learners, step.places)
        if shard.now.outgoing:
            assert self._quorum(shard), "an exchange needs a majority of the voters after it"
            shard.now = leave_joint(shard.now)
        shard.index += 2
        self.moves["moves"] += bool(fresh)
        assert self._quorum(shard) or not there_before, f"{order} cost shard {shard.id} its quorum"
        assert len(shard.nodes) == len(set(shard.nodes)), "a node holds one replica of a shard"

    def _quorum(self, shard: Shard) -> bool:
        return sum(not self.away(node) for node in shard.voters) > len(shard.voters) // 2

    def run(self, steps: int) -> None:
        for _ in range(steps):
            self.step()

    def settle(self, steps_max: int = 500) -> int:
        """Step until nothing is ordered and nothing is waited for; says how many steps that took."""
        for count in range(steps_max):
            plan = self.step()
            if not plan.orders and plan.again_ms == float("inf"):
                return count
        raise AssertionError(f"no end after {steps_max} steps: {self.plan.orders[:5]}")

    # -- what came of it ---------------------------------------------------------------------------------------------

    def counts(self) -> Counter[NodeId]:
        """Voters per node, the nodes without any included, the system shard not."""
        counts: Counter[NodeId] = Counter(dict.fromkeys(self.nodes, 0))
        for shard in self.shards.values():
            if shard.id != SYSTEM_SHARD:
                counts.update(shard.voters)
        return counts

    def leads(self) -> Counter[NodeId]:
        counts: Counter[NodeId] = Counter(dict.fromkeys(self.nodes, 0))
        counts.update(shard.leader for shard in self.shards.values() if shard.leader is not None and shard.id != SYSTEM_SHARD)
        return counts

    def voters(self, number: int) -> set[str]:
        return set(self.shards[ShardId(number)].voters)

    def why(self, number: int) -> str:
        """What is said about a shard."""
        explanation = self.plan.shards.get(ShardId(number))
        return f"{explanation.state.value}: {explanation.why}" if explanation is not None else ""


def made(planning: Generator[None, None, Plan]) -> Plan:
    """The plan, when all its steps are done."""
    while True:
        try:
            next(planning)
        except StopIteration as finished:
            return finished.value


def node(name: str, zone: str = "", host: str = "", **other: object) -> NodeView:
    view = NodeView(NodeId(name), MembershipState.ACTIVE, Liveness.ALIVE, 0.0, zone, host)
    return replace(view, **other)  # type: ignore[arg-type]


def nodes(names: str, zones: str = "", hosts: str = "") -> dict[str, NodeView]:
    """One node a letter, with the zones and hosts that the letters in the same places name."""
    return {name: node(name, zones[at] if zones else "", hosts[at] if hosts else "") for at, name in enumerate(names)}
