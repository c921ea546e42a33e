"""The placement controller, which decides where replicas and leaders belong. It runs on the leader of the system shard.

    1. Move leadership off nodes that are suspect, draining, decommissioning or under maintenance, or whose disk is full.
    2. Repair shards: first unsafe ones, then those with a dead voter, then those whose voters share a failure domain, and
       finally those with a replica on a decommissioning node.
    3. Split shards that are too large or too busy.
    4. Move leadership toward the shards' callers, if the cluster spans regions.
    5. Once the nodes have been stable for a while, rebalance leaders and replicas.

Planning for thousands of shards takes longer than a node may go without heartbeats, so the planner is a generator that yields
to its caller between small steps.

A controller remembers only how long conditions have held, and where it is moving shards for balance. A new controller on
another node restarts those timers, and derives everything else from the current state of the cluster.

Invariants: nothing is ordered until enough shards have reported, while too many nodes appear dead, or while an operator has
frozen the cluster. A plan carries the term of the system shard's leader, so that no node obeys a superseded controller.
"""

from __future__ import annotations

import math
from collections.abc import Generator, Iterator

from cluster.foundation.suggestions import moot
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId, Term
from cluster.shard.map.nodes import MembershipState
from cluster.shard.placement import leaders, splits
from cluster.shard.placement.copyset_rebalancer import CopysetRebalancer
from cluster.shard.placement.draft import Draft
from cluster.shard.placement.following import Following
from cluster.shard.placement.plan import Cause, NodeSummary, Plan, State, Transfer
from cluster.shard.placement.repair import Repair, find_repair, order_repair
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.placement.view import ClusterView

TRANSFER_TIMEOUT_MS = 5_000.0
"""A node that has not become leader this long after a transfer was ordered is avoided as a target."""
AVOID_MS = 60_000.0
"""How long such a node is avoided."""
LOAD_PERIODS_MAX = 2.5
"""The maximum number of measurement periods until the load of a shard with a new leader is known."""
LOAD_REPORT_PERIODS = 1 / 6
"""The fraction of a measurement period within which shards that became busy together have all reported it."""
NodeStates = tuple[tuple[NodeId, int, int, bool], ...]
"""The (node, membership state, liveness, disk full) of every node."""


class Controller:
    """The placement controller, which plans replica moves, leadership transfers and splits from the state of the cluster.

    Every node has a controller, but only the node that leads the system shard uses it.
    """

    def __init__(self, rules: PlacementRules) -> None:
        self._rules = rules
        self._term = Term(0)
        self._warm = False
        self._regrouping = CopysetRebalancer()
        self._following = Following()

        self._nodes: NodeStates = ()
        self._unchanged_since_ms = 0.0
        self._load_moved_ms = 0.0
        """When leadership was last transferred because of load. The effect is known only after the next measurement."""
        self._shards = 0
        self._reshaped_ms = -math.inf
        """When a shard was last seen to split, or was transferred because of load."""
        self._splittable_since_ms: dict[ShardId, float] = {}
        """The shards that a split would relieve, each with the time since which that has been so."""

        self._transfers: dict[tuple[ShardId, NodeId], float] = {}
        """The pending leadership transfers, each with the time at which it was first ordered."""
        self._avoid: dict[tuple[ShardId, NodeId], float] = {}
        """The (shard, node) pairs whose leadership transfer failed, each with the time until which it is avoided."""

    def plan(self, view: ClusterView, now_ms: float) -> Generator[None, None, Plan]:
        """Compute the current plan, yielding after each shard. The same view produces the same plan."""
        self._compare(view, now_ms)
        self._avoid = {refused: until for refused, until in self._avoid.items() if until > now_ms}
        draft = Draft(view, self._rules, now_ms, frozenset(self._avoid))
        yield from draft.take_in()

        self._regrouping.observe(draft)
        standstill = self._standstill(draft)
        if not standstill:
            yield from self._decide(draft)
        self._note_transfers(draft)

        return Plan(
            term=view.term,
            orders=tuple([draft.orders[shard] for shard in sorted(draft.orders)]),
            standstill=standstill,
            uneven=draft.uneven,
            splits=tuple(draft.splits),
            shards=draft.explained,
            nodes=_notes(draft),
            again_ms=draft.again_ms,
        )

    def _compare(self, view: ClusterView, now_ms: float) -> None:
        """Restart the timers if the term, the number of shards or the state of any node has changed since the last plan."""
        if view.term != self._term:
            self._term = view.term
            self._warm = False
            self._nodes = ()
            self._load_moved_ms = view.led_since_ms
            self._splittable_since_ms = {}
            self._following = Following()
        elif len(view.shards) != self._shards:
            self._reshaped_ms = now_ms
        self._shards = len(view.shards)
        nodes = tuple(sorted((node.node, int(node.standing), int(node.liveness), node.full) for node in view.nodes.values()))
        if nodes != self._nodes:
            self._nodes = nodes
            self._unchanged_since_ms = now_ms

    def _note_transfers(self, draft: Draft) -> None:
        """Track how long each transfer has been pending, and avoid the targets of those that time out."""
        ordered = {(order.shard, order.to) for order in draft.orders.values() if isinstance(order, Transfer)}
        self._transfers = {each: self._transfers.get(each, draft.now_ms) for each in ordered}
        for each, since_ms in self._transfers.items():
            if draft.now_ms < since_ms + TRANSFER_TIMEOUT_MS:
                draft.look_again(since_ms + TRANSFER_TIMEOUT_MS)
            elif each not in self._avoid:
                self._avoid[each] = draft.now_ms + AVOID_MS
                draft.look_again(draft.now_ms + 1.0)

    def _standstill(self, draft: Draft) -> str:
        """Return the reason why no orders may be issued at all, or an empty string."""
        view = draft.view
        rules = self._rules
        if view.settings.frozen:
            return "placement is frozen: run `moot shards thaw` to let replicas move again"
        # Dead nodes that are being decommissioned do not count, so that an operator can confirm that they will not return.
        leaving = {node for node, known in view.nodes.items() if known.standing is MembershipState.DECOMMISSIONING}
        others = [node for node in view.nodes if node not in leaving or not draft.away(node)]
        away = sorted(node for node in others if draft.away(node))
        if len(away) > rules.away_share_max * len(others):
            names = ", ".join(away)
            return f"{len(away)} of {len(others)} nodes appear dead ({names}): too many to move replicas safely"
        if not self._warm:
            due_ms = view.led_since_ms + rules.warm_up_ms
            if len(draft.known) < rules.warm_up_share * len(view.shards) and draft.now_ms < due_ms:
                draft.look_again(due_ms)
                return f"{len(draft.known)} of {len(view.shards)} shards have reported since the election"
            self._warm = True
        return ""

    def _decide(self, draft: Draft) -> Iterator[None]:
        free = [shard for shard in draft.looked_at if self._may_change(draft, shard, draft.known[shard].held)]
        yield from leaders.leave_nodes(draft, free)

        repairs: dict[tuple[bool, Cause], list[Repair]] = {}
        sound = []
        for shard in free:
            if shard in draft.orders:
                continue
            repair = find_repair(draft, shard, draft.known[shard])
            if repair is not None:
                repairs.setdefault(repair.urgency, []).append(repair)
            else:
                sound.append(shard)
            yield

        for urgency in sorted(repairs):
            for repair in repairs[urgency]:
                order_repair(draft, repair)
                yield
        for shard in sound:
            _finish_learner(draft, shard, self._regrouping)
            yield

        stable = [shard for shard in sound if shard not in draft.orders and shard not in draft.explained]
        load_due_ms = self._schedule_load_splits(draft, stable)
        splits.order_splits(draft, stable, load_due_ms)
        yield from self._following.order_transfers(draft, free)
        yield from self._balance(draft, [shard for shard in stable if shard not in draft.explained])
        splits.explain_busy(draft, stable, load_due_ms)

    def _schedule_load_splits(self, draft: Draft, stable: list[ShardId]) -> dict[ShardId, float]:
        """Return the shards to split for load, each with the earliest time for its split.

        A node looks idle until its shards have been measured, and a split cannot be undone, so it waits for their reports.
        """
        period_ms = self._rules.split_load_after_ms
        before = self._splittable_since_ms
        self._splittable_since_ms = {each: before.get(each, draft.now_ms) for each in splits.relieved_by_split(draft, stable)}
        return {
            shard: max(since_ms + LOAD_REPORT_PERIODS * period_ms, self._reshaped_ms + LOAD_PERIODS_MAX * period_ms)
            for shard, since_ms in self._splittable_since_ms.items()
        }

    def _may_change(self, draft: Draft, shard: ShardId, held: str) -> bool:
        if shard in draft.view.settings.frozen_shards:
            draft.explain(
                shard, State.FROZEN, f"it is frozen: run `{moot('shards thaw', shard)}` to let its replicas move again"
            )
            return False
        if held:
            draft.explain(shard, State.WAITING, held)
        return not held

    def _balance(self, draft: Draft, shards: list[ShardId]) -> Iterator[None]:
        """Rebalance leaders and replicas. `shards` lists the movable shards in addition to `Draft.at_rest`."""
        due_ms = self._unchanged_since_ms + self._rules.balance_after_ms
        if len(draft.known) < len(draft.view.shards):
            return  # the counts would omit the unknown shards
        if draft.awaits_hosts:
            return

        if draft.now_ms < due_ms:
            draft.look_again(due_ms)
            draft.uneven = yield from self._regrouping.is_uneven(draft, shards)
            return
        if splits.order_growth(draft):
            return

        measuring_ms = LOAD_PERIODS_MAX * self._rules.split_load_after_ms
        relieved = leaders.balance_load(draft, shards, self._load_moved_ms + measuring_ms)
        if relieved is not None:
            self._load_moved_ms = self._reshaped_ms = draft.now_ms
            self._following.hold(relieved, draft.now_ms + measuring_ms)
        yield from leaders.balance_counts(draft, shards)
        yield from self._regrouping.rebalance(draft, shards)


def _finish_learner(draft: Draft, shard: ShardId, regrouping: CopysetRebalancer) -> None:
    """Handle a learner in a shard that needs no repair: complete its rebalancing move, or remove it."""
    report = draft.known[shard]
    learner = next(iter(report.learners), None)
    if learner is None or shard in draft.orders:
        return
    able = shard != SYSTEM_SHARD and draft.takes_replicas(learner)
    leaving = regrouping.voter_to_replace(draft, shard, learner) if able else None
    if leaving is not None:
        why = regrouping.why(shard, leaving, learner)
        if not leaders.leave_replica(draft, shard, leaving, Cause.REPLICAS, why):
            draft.move(shard, leaving, learner, Cause.REPLICAS, why)
    else:
        draft.move(shard, learner, None, Cause.LEFT_OVER, "no move needs this learner")


def _notes(draft: Draft) -> dict[NodeId, NodeSummary]:
    """Return each node's known replica and leader counts, with a remark for operators."""
    replicas = draft.holds
    leads = draft.led
    unknown = len(draft.view.shards) - len(draft.known)

    notes = {}
    for node, view in draft.view.nodes.items():
        why = ""
        if view.standing is MembershipState.DECOMMISSIONING:
            why = _remaining(replicas[node], "replicas", unknown)
        elif view.standing is MembershipState.DRAINING:
            why = _remaining(leads[node], "leaderships", unknown)
        elif view.liveness.away:
            why = "it appears dead"
        elif draft.is_in_maintenance(node):
            why = "it is under maintenance"
        elif view.full:
            why = "its disk is full"
        elif node in draft.domains.without_region:
            why = "it has no region label, so no replicas are rebalanced"
        elif node in draft.wrong_clocks:
            why = "its clock is wrong, so it is not chosen as a leader"
        notes[node] = NodeSummary(replicas[node], leads[node], why)
    return notes


def _remaining(count: int, what: str, unknown: int) -> str:
    rest = f", and {unknown} shards have not reported" if unknown else ""
    return f"{count} {what} left{rest}" if count or unknown else f"no {what} left"
