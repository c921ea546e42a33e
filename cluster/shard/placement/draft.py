"""A placement plan under construction: the orders so far, and the limits that further orders must respect.

Nearly all shards need no action. `take_in` groups those by leader and members (`ShardNodes`), so that each group is evaluated
once. The remaining shards are evaluated individually.

`Draft` counts replicas and leaders as they will be after all orders so far, so two moves in one plan never correct the same
imbalance.

Invariants: a shard has at most one order. No node receives or sends more replicas concurrently than the rules allow, except for
moves that had already started.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Set

from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.map.nodes import MembershipState, PlacementSettings, covers
from cluster.shard.placement.clocks import worse_clocks
from cluster.shard.placement.domains import NOT_CROWDED, Crowding, FailureDomains
from cluster.shard.placement.latency import Latencies
from cluster.shard.placement.plan import NEVER, Cause, Explanation, Move, Order, PlannedSplit, State, Transfer
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.placement.view import ClusterView, Liveness, ShardNodes, ShardReport

PARTNER_LOAD_MAX = 1.5
"""A repair prefers the partners of a shard's voters until they hold this multiple of their fair share of replicas."""


def awaits_hosts(hosts: Set[str], settings: PlacementSettings, *, expects_hosts: bool) -> bool:
    """Return `Draft.awaits_hosts`. hosts: the host labels of the running nodes."""
    return expects_hosts and settings.replication_factor > 1 and len(hosts) == 1 and "" not in hosts


def replace_voter(voters: Iterable[NodeId], leaving: NodeId | None, joining: NodeId | None) -> tuple[NodeId, ...]:
    """Return the voters after `joining` replaces `leaving`. If either is None, a voter is only removed or only added."""
    rest = [voter for voter in voters if voter != leaving]
    return (*rest, joining) if joining is not None else tuple(rest)


class Draft:
    """A placement plan under construction, with the projected state of the nodes and shards.

    known: the shards whose leader has reported and is alive.
    targets: the nodes that may receive replicas.
    awaits_hosts: whether a disaster has left the cluster with one host. A copy there would protect nothing and compete with
    clients for the disk and the CPU, so shards neither gain voters nor are rebalanced until another host joins.
    domains: the regions, zones and hosts of the nodes.
    awaits_regions: whether only some running nodes have a region. Any move could then put a majority in one region unnoticed,
    so replicas move only to replace or add a voter.
    fair_share: the number of voters that each of them would hold with even counts, rounded up.
    at_rest: the shards that need no action, grouped by `ShardNodes` and sorted by ID.
    looked_at: all other known shards, sorted by ID.
    holds, led: for each node, its current number of replicas of any kind, and the number of shards that it leads.
    replicas: the number of voters on each node once all planned orders are executed. Voters of the system shard are not
    counted.
    leads: the number of shards that each node leads once all planned orders are executed. The system shard is not counted,
    because it runs no documents.
    avoid: the (shard, node) pairs whose leadership transfer has recently timed out.
    uneven: whether replica rebalancing is pending.
    wrong_clocks: the nodes whose clocks are far from the cluster-wide median. `worse_clocks` decides whether such a node may
    lead a given shard.
    latencies: the distances between the nodes, and what they cost the callers of each shard.
    """

    def __init__(
        self, view: ClusterView, rules: PlacementRules, now_ms: float, avoid: frozenset[tuple[ShardId, NodeId]] = frozenset()
    ) -> None:
        self.view = view
        self.rules = rules
        self.now_ms = now_ms
        self.orders: dict[ShardId, Order] = {}
        self.splits: list[PlannedSplit] = []
        self.explained: dict[ShardId, Explanation] = {}
        self.again_ms = NEVER
        self.avoid = avoid
        self.uneven = False
        self.known: dict[ShardId, ShardReport] = {}
        self.at_rest: dict[ShardNodes, list[ShardId]] = {}
        self.looked_at: list[ShardId] = []
        self.holds: Counter[NodeId] = Counter()
        self.led: Counter[NodeId] = Counter()
        self.replicas: Counter[NodeId] = Counter()
        self.leads: Counter[NodeId] = Counter()
        self._receiving: Counter[NodeId] = Counter()
        self._sending: Counter[NodeId] = Counter()
        self._partners: defaultdict[NodeId, set[NodeId]] = defaultdict(set)
        """The nodes with which each node shares a data shard."""
        # Cache results per set of voters, because thousands of shards share a few distinct sets.
        self._improvable: dict[tuple[NodeId, ...], bool] = {}
        self._crowding: dict[tuple[NodeId, ...], Crowding] = {}
        self._sound: dict[tuple[NodeId, ...], bool] = {}
        self._must_not_lead: dict[NodeId, str] = {}
        self._clocks_ms = {node: each.clock_ahead_ms for node, each in view.nodes.items() if each.clock_ahead_ms is not None}
        self.wrong_clocks = worse_clocks(self._clocks_ms, len(view.nodes))
        self.latencies = Latencies(view)
        self._maintained = self._under_maintenance()
        self.targets = tuple(sorted(node for node in view.nodes if self.takes_replicas(node)))
        hosts = {each.host for each in view.nodes.values() if not each.liveness.away}
        self.awaits_hosts = awaits_hosts(hosts, view.settings, expects_hosts=view.expects_hosts)
        running = [node for node, each in view.nodes.items() if each.labels_known and not each.liveness.away]
        self.domains = FailureDomains({node: each.labels for node, each in view.nodes.items()}, running)
        self.awaits_regions = bool(self.domains.without_region)
        data_shards = len(view.shards) - (SYSTEM_SHARD in view.shards)
        self.fair_share = math.ceil(data_shards * view.settings.replication_factor / max(1, len(self.targets)))

    def take_in(self) -> Iterator[None]:
        """Classify and count the reports of all shards, yielding after each."""
        here = {node for node, view in self.view.nodes.items() if not view.liveness.away}
        special = self._special()
        lag_max = self.rules.catch_up_entries
        spans_regions = self.latencies.spans_regions

        at_rest: dict[ShardNodes, list[ShardId]] = {}
        for shard, report in self.view.shards.items():
            if report is None or report.place.leader not in here:
                self.explained[shard] = Explanation(State.UNKNOWN, "it has no leader, or its leader has not reported")
            else:
                self.known[shard] = report
                calm = report.stable and not report.held and report.weight is None and report.lag <= lag_max
                if calm and shard not in special and not (spans_regions and report.callers):
                    at_rest.setdefault(report.place, []).append(shard)
                else:
                    self.looked_at.append(shard)
                    self._count(report.place, [shard])
                    self._count_learners(report)
            yield

        for placement, shards in at_rest.items():
            self._count(placement, shards)
            assert placement.leader is not None, "only leaders report"
            if self.must_not_lead(placement.leader) or not self.sound(placement.voters):
                self.looked_at += shards
            else:
                self.at_rest[placement] = sorted(shards)
            yield
        self.looked_at.sort()

    def _special(self) -> set[ShardId]:
        """Return the shards that must be evaluated individually regardless of their reports."""
        planned = [split.shard for split in self.view.splits]
        return {SYSTEM_SHARD, *self.view.settings.frozen_shards, *planned, *[shard for shard, _ in self.avoid]}

    def _count(self, placement: ShardNodes, shards: list[ShardId]) -> None:
        """Add shards with the same `ShardNodes` to the per-node counts."""
        assert placement.leader is not None, "only leaders report"
        count = len(shards)
        self.led[placement.leader] += count
        is_system = shards[0] == SYSTEM_SHARD
        if not is_system:
            self.leads[placement.leader] += count
            for voter in placement.voters:
                self.replicas[voter] += count
                self._partners[voter].update(placement.members)
        if not is_system or len(placement.members) < len(self.view.nodes):
            for member in placement.members:
                self.holds[member] += count

    def _count_learners(self, report: ShardReport) -> None:
        for learner in report.learners:
            assert report.place.leader is not None, "only leaders report"
            self._receiving[learner] += 1
            self._sending[report.place.leader] += 1

    def _under_maintenance(self) -> set[NodeId]:
        settings = self.view.settings
        holder = settings.maintenance_holder(self.view.wall_ms)
        if holder is not None:
            self.look_again(self.now_ms + settings.maintenance_until_ms - self.view.wall_ms)
        return {node for node, view in self.view.nodes.items() if covers(holder, node, view.host)}

    # -- nodes -------------------------------------------------------------------------------------------------------

    def takes_replicas(self, node: NodeId) -> bool:
        """Return whether a node's state allows it to receive replicas."""
        view = self.view.nodes.get(node)
        return (
            view is not None
            and view.standing is MembershipState.ACTIVE
            and view.liveness is Liveness.ALIVE
            and not view.full
            and node not in self._maintained
        )

    def is_in_maintenance(self, node: NodeId) -> bool:
        """Return whether a node is under maintenance, in which case it should not lead and its replicas are not rebuilt."""
        return node in self._maintained

    def away(self, node: NodeId) -> bool:
        """Return whether a node is considered dead or has left, however recently."""
        view = self.view.nodes.get(node)
        return view is None or view.liveness.away

    def should_replace(self, node: NodeId, observer: NodeId, voters: tuple[NodeId, ...]) -> tuple[bool, str]:
        """Return whether one of a shard's `voters` should be rebuilt elsewhere, and why. `observer` is the leader's node.

        Two observations must agree: gossip reports the node as dead, and the shard's leader cannot reach it. The node then gets
        a grace period to return, unless an operator is decommissioning it.
        """
        view = self.view.nodes.get(node)
        if view is None:
            return True, f"{node} is no longer a member of the cluster"
        if not view.liveness.away:
            return False, ""
        if self.is_in_maintenance(node):
            return False, f"{node} is under maintenance"

        unheard_ms = self.view.unheard.get(observer, {}).get(node)
        if unheard_ms is None:
            return False, f"{node} appears dead, but the shard's leader {observer} can still reach it"
        expected_back = view.standing is not MembershipState.DECOMMISSIONING
        due_ms = max(view.since_ms, unheard_ms) + (self.rules.dead_after_ms if expected_back else 0.0)
        if self.now_ms < due_ms:
            self.look_again(due_ms)
            if all(target in voters for target in self.targets):
                return False, f"{node} appears dead, and no other node can take its replicas"
            return False, f"{node} appears dead; its replicas will be rebuilt in {(due_ms - self.now_ms) / 1000:.0f} s"
        return True, f"{node} is dead"

    def must_not_lead(self, node: NodeId) -> str:
        """Return the reason why a node should not lead any shard, or an empty string."""
        found = self._must_not_lead.get(node)
        if found is None:
            found = self._must_not_lead[node] = self._why_not_lead(node)
        return found

    def _why_not_lead(self, node: NodeId) -> str:
        view = self.view.nodes.get(node)
        if view is None:
            return f"{node} is no longer a member of the cluster"
        if self.is_in_maintenance(node):
            return f"{node} is under maintenance"
        if view.standing is not MembershipState.ACTIVE:
            return f"{node} is {view.standing.name.lower()}"
        if view.liveness is Liveness.SUSPECT:
            return f"{node} is suspected to be dead"
        return f"{node} rejects commands because its disk is full" if view.full else ""

    def worse_clocks(self, placement: ShardNodes) -> frozenset[NodeId]:
        """Return the voters of a `ShardNodes` that would immediately give up leadership because their clocks are wrong."""
        if not self._clocks_ms or placement.leader is None:
            return frozenset()
        known_ms = {voter: self._clocks_ms[voter] for voter in placement.voters if voter in self._clocks_ms}
        return worse_clocks(known_ms, len(placement.voters), placement.leader)

    # -- limits and candidates ---------------------------------------------------------------------------------------

    @property
    def uses_copysets(self) -> bool:
        """Whether the cluster is large enough to limit its copysets. With too few nodes for three cells, it has few anyway."""
        factor = self.view.settings.replication_factor
        return factor > 1 and len(self.targets) >= 3 * factor

    def room_at(self, node: NodeId) -> bool:
        """Whether a node may receive one more replica now."""
        return self._receiving[node] < self.rules.moves_in_max

    def room_anywhere(self) -> bool:
        """Whether some node may receive one more replica now."""
        return any(self.room_at(node) for node in self.targets)

    def room_to_send(self, node: NodeId) -> bool:
        """Whether the leaders on a node may send one more replica now."""
        return self._sending[node] < self.rules.moves_out_max

    def crowding(self, voters: tuple[NodeId, ...]) -> Crowding:
        """Return the cached co-location score of these voters."""
        found = self._crowding.get(voters)
        if found is None:
            found = self._crowding[voters] = self.domains.crowding(voters)
        return found

    def sound(self, voters: tuple[NodeId, ...]) -> bool:
        """Return whether a shard with these voters needs no repair. This fast path skips the full check for most shards."""
        found = self._sound.get(voters)
        if found is None:
            views = [self.view.nodes.get(voter) for voter in voters]
            stay = all(view and not view.liveness.away and view.standing <= MembershipState.DRAINING for view in views)
            whole = len(voters) == self.view.settings.replication_factor
            found = self._sound[voters] = stay and whole and not self.improvable(voters)
        return found

    def improvable(self, voters: tuple[NodeId, ...]) -> bool:
        """Return whether moving one of these voters to another node would improve their co-location score.

        A node whose labels are unknown does not count, because it may turn out to be in the same failure domain.
        """
        now = self.crowding(voters)
        if now == NOT_CROWDED or self.awaits_regions:
            return False
        found = self._improvable.get(voters)
        if found is None:
            free = [node for node in self.targets if node not in voters and self.view.nodes[node].labels_known]
            found = any(self.crowding(replace_voter(voters, leaving, node)) < now for leaving in voters for node in free)
            self._improvable[voters] = found
        return found

    def candidates(self, report: ShardReport, leaving: NodeId | None) -> list[NodeId]:
        """Return the eligible nodes without a replica of a shard, best first.

        They are sorted by co-location score, then by the number of voters that would get a new partner, and then by replica
        count. Shards that lose the same node thus stay on few copysets.
        """
        staying = replace_voter(report.voters, leaving, None)

        def new_partners(node: NodeId) -> int:
            if not self.uses_copysets or self.replicas[node] >= PARTNER_LOAD_MAX * self.fair_share:
                return len(staying)
            return sum(node not in self._partners[voter] for voter in staying)

        free = [node for node in self.targets if report.status.on(node) is None]
        if len(free) > 1:
            free.sort(key=lambda node: (self.crowding((*staying, node)), new_partners(node), self.replicas[node], node))
        return free

    # -- recording decisions -----------------------------------------------------------------------------------------

    def move(self, shard: ShardId, leaving: NodeId | None, joining: NodeId | None, cause: Cause, why: str) -> None:
        """Order a move. The caller must have checked the concurrency limits."""
        assert shard not in self.orders, "a shard has at most one order"
        report = self.known[shard]
        self.orders[shard] = Move(shard, leaving, joining, cause, why)
        self.explained[shard] = Explanation(State.MOVING, f"{_route(leaving, joining)}: {why}")

        voters = report.voters
        if leaving in voters and shard != SYSTEM_SHARD:
            assert leaving is not None
            self.replicas[leaving] -= 1
        if joining is not None and joining not in voters:
            if shard != SYSTEM_SHARD:
                self.replicas[joining] += 1
                for voter in voters:
                    self._partners[voter].add(joining)
            if report.status.on(joining) is None:
                assert report.status.leader is not None
                self._receiving[joining] += 1
                self._sending[report.status.leader] += 1

    def transfer(self, shard: ShardId, to: NodeId, cause: Cause, why: str) -> None:
        """Order the transfer of a shard's leadership to a node."""
        assert shard not in self.orders, "a shard has at most one order"
        leader = self.known[shard].status.leader
        assert leader is not None
        self.orders[shard] = Transfer(shard, to, cause, why)
        self.explained[shard] = Explanation(State.MOVING, f"transferring leadership to {to}: {why}")
        if shard != SYSTEM_SHARD:
            self.leads[leader] -= 1
            self.leads[to] += 1

    def explain(self, shard: ShardId, state: State, why: str) -> None:
        """Record why a shard gets no order."""
        self.explained[shard] = Explanation(state, why)

    def queue(self, shard: ShardId, why: str) -> None:
        """Record that a shard's move is waiting for the concurrency limits."""
        self.explained[shard] = Explanation(State.WAITING, why, queued=True)

    def look_again(self, at_ms: float) -> None:
        """Request a new plan no later than `at_ms`, when a timer expires."""
        self.again_ms = min(self.again_ms, at_ms)


def _route(leaving: NodeId | None, joining: NodeId | None) -> str:
    if leaving is None:
        return f"to {joining}"
    return f"from {leaving} to {joining}" if joining is not None else f"away from {leaving}"
