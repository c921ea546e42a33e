"""Finds the repair that a shard needs, and orders the corresponding move.

Each rule considers a single shard, and the first match wins. The order is: dead voters, missing voters, excess voters, voters
that share a failure domain, voters on decommissioning nodes, and a number of voters that makes one domain indispensable. A
repair depends on the current placement, not on earlier plans. A learner from an earlier plan is used if it helps, and removed
otherwise.

Invariant: after a repair, a majority of the shard's voters is alive.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import combinations

from cluster.foundation.humanize import counted
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.map.nodes import MembershipState
from cluster.shard.placement.domains import Crowding
from cluster.shard.placement.draft import Draft, replace_voter
from cluster.shard.placement.leaders import leave_replica
from cluster.shard.placement.plan import Cause, State
from cluster.shard.placement.view import Liveness, ShardReport

SYSTEM_VOTERS_MIN = 3
SYSTEM_VOTERS_MAX = 5


@dataclass(frozen=True, slots=True)
class Repair:
    """A replica move that a shard needs to restore its replication factor or its placement constraints.

    leaving: the node whose replica is removed, or None to only add a voter.
    adds_voter: whether a new voter is needed. Its node is chosen later.
    learner: a node that already has a learner that can become that voter.
    """

    shard: ShardId
    cause: Cause
    leaving: NodeId | None
    adds_voter: bool
    learner: NodeId | None
    why: str

    @property
    def urgency(self) -> tuple[bool, Cause]:
        """The sort key. Moves in progress come first so that they keep their slots, followed by the most urgent."""
        return self.learner is None, self.cause


def find_repair(draft: Draft, shard: ShardId, report: ShardReport) -> Repair | None:
    """Return the repair that a shard needs, or None.

    While a voter is down but still within its grace period, the shard gets no other repair, and `draft` records why.
    """
    voters = report.voters
    if shard != SYSTEM_SHARD and draft.sound(voters):
        return None
    found = _dead(draft, shard, report, voters) or _missing(draft, shard, report, voters)
    found = found or _too_many(draft, shard, report, voters)
    if found is None and _alive(draft, voters) == len(voters):
        found = _repair_crowding(draft, shard, report, voters) or _replace_decommissioning(draft, shard, report, voters)
        found = found or _repair_exposure(draft, shard, report, voters)
    return found


def _voters_wanted(draft: Draft, shard: ShardId) -> tuple[int, int]:
    """Return the minimum and maximum number of voters for a shard, which both equal the replication factor.

    The system shard, on which everything depends, has 3 to 5 voters even if the factor is lower.
    """
    factor = draft.view.settings.replication_factor
    return (max(factor, SYSTEM_VOTERS_MIN), max(factor, SYSTEM_VOTERS_MAX)) if shard == SYSTEM_SHARD else (factor, factor)


def _voters_possible(draft: Draft, shard: ShardId) -> int:
    """Return the minimum number of voters for a shard, capped by the number of nodes that keep replicas."""
    keep = (MembershipState.ACTIVE, MembershipState.DRAINING)
    nodes = sum(node.standing in keep for node in draft.view.nodes.values())
    return max(1, min(_voters_wanted(draft, shard)[0], nodes))


def _alive(draft: Draft, voters: tuple[NodeId, ...]) -> int:
    """Return how many of these nodes are not considered dead or departed."""
    return sum(not draft.away(voter) for voter in voters)


def order_repair(draft: Draft, repair: Repair) -> None:
    """Order the move if a target node exists and the concurrency limits allow it. Otherwise, record why the shard waits."""
    report = draft.known[repair.shard]
    learner = repair.learner
    if not repair.adds_voter:
        _order(draft, repair, None)
        return

    useless = next(iter(report.learners), None) if learner is None else None
    if useless is not None:  # it would occupy the slot that this shard is waiting for
        draft.move(repair.shard, useless, None, Cause.LEFT_OVER, "no move needs this learner")
        return
    if learner is None and draft.targets and not draft.room_anywhere():
        draft.queue(repair.shard, f"{repair.why}; all nodes are at their limit of incoming moves")
        return

    free = draft.candidates(report, repair.leaving)
    if learner is not None and not _still_best(draft, report, repair, free):
        draft.move(repair.shard, learner, None, Cause.LEFT_OVER, f"{learner} is no longer a suitable target")
    elif learner is not None:
        _order(draft, repair, learner)
    elif free:
        _order_new_replica(draft, repair, report, free)
    elif repair.leaving is not None and _enough_without(draft, repair, report):
        _order(draft, repair, None)
    else:
        draft.explain(repair.shard, State.BLOCKED, f"{repair.why}, and no other node can take a replica: {_why_none(draft)}")


def _order(draft: Draft, repair: Repair, learner: NodeId | None) -> None:
    """Order the move. If the leaving replica is the leader, transfer its leadership first."""
    members = draft.known[repair.shard].status.members
    caught_up = all(member.lag <= draft.rules.catch_up_entries for member in members if member.node == learner)
    if (
        repair.leaving is not None
        and caught_up
        and leave_replica(draft, repair.shard, repair.leaving, repair.cause, repair.why)
    ):
        return
    draft.move(repair.shard, repair.leaving, learner, repair.cause, repair.why)


def _enough_without(draft: Draft, repair: Repair, report: ShardReport) -> bool:
    """Return whether a shard still meets its replication factor without the leaving voter.

    The system shard needs its additional voters only while there are enough nodes for them.
    """
    voters = report.voters
    enough = max(draft.view.settings.replication_factor, _voters_possible(draft, repair.shard))
    return len(voters) > enough and _safe(draft, voters, repair.leaving, None)


def _order_new_replica(draft: Draft, repair: Repair, report: ShardReport, free: list[NodeId]) -> None:
    """Order the move to the best node that is below its limit on incoming replicas."""
    assert report.status.leader is not None
    joining = next((node for node in free if draft.room_at(node)), None)
    if joining is None:
        draft.queue(repair.shard, f"{repair.why}; all nodes are at their limit of incoming moves")
    elif not draft.room_to_send(report.status.leader):
        draft.queue(repair.shard, f"{repair.why}; {report.status.leader} is at its limit of outgoing moves")
    elif repair.cause is Cause.SPREAD and not _separates(draft, report, repair.leaving, joining):
        draft.queue(repair.shard, f"{repair.why}; all better nodes are at their limit of incoming moves")
    else:
        draft.move(repair.shard, repair.leaving, joining, repair.cause, repair.why)


# The rules, in order of priority


def _dead(draft: Draft, shard: ShardId, report: ShardReport, voters: tuple[NodeId, ...]) -> Repair | None:
    leader = report.status.leader
    assert leader is not None
    found = None
    for voter in voters:
        gone, why = draft.should_replace(voter, leader, voters)
        if not gone:
            if why:
                draft.explain(shard, State.WAITING, why)
            continue
        unsafe = _alive(draft, voters) <= len(voters) // 2 + 1
        cause = Cause.UNSAFE if unsafe else Cause.DEAD
        adds_voter = len(voters) <= _voters_wanted(draft, shard)[1]
        found = found or Repair(shard, cause, voter, adds_voter, _usable_learner(draft, report), why)
    return found


def _missing(draft: Draft, shard: ShardId, report: ShardReport, voters: tuple[NodeId, ...]) -> Repair | None:
    wanted = _voters_possible(draft, shard)
    if len(voters) >= wanted or draft.awaits_hosts:
        return None
    return Repair(
        shard,
        Cause.UNSAFE,
        None,
        True,
        _usable_learner(draft, report),
        f"it has {counted(len(voters), 'voter')} and should have {wanted}",
    )


def _too_many(draft: Draft, shard: ShardId, report: ShardReport, voters: tuple[NodeId, ...]) -> Repair | None:
    _, wanted = _voters_wanted(draft, shard)
    if len(voters) <= wanted:
        return None
    healthy = _healthy(draft, report)
    leaving = min(voters, key=lambda voter: (voter in healthy, _removal_order(draft, report, voter)))
    why = f"it has {counted(len(voters), 'voter')} and should have {wanted}"
    staying = replace_voter(voters, leaving, None)
    if len(healthy.intersection(staying)) <= len(staying) // 2:
        draft.explain(shard, State.BLOCKED, f"{why}, but a majority of the remaining voters is down or behind")
        return None
    return Repair(shard, Cause.LEAVING, leaving, False, None, why)


def _healthy(draft: Draft, report: ShardReport) -> set[NodeId]:
    """Return the nodes of a shard's members that are known to be alive, and have caught up with the leader."""
    caught_up = [member.node for member in report.status.members if member.lag <= draft.rules.catch_up_entries]
    return {node for node in caught_up if not draft.away(node) and draft.view.nodes[node].liveness is Liveness.ALIVE}


def _removal_order(draft: Draft, report: ShardReport, voter: NodeId) -> tuple[bool, bool, Crowding, bool, int, NodeId]:
    """Return the sort key for choosing among excess voters. The lowest is removed."""
    view = draft.view.nodes.get(voter)
    active = view is not None and view.standing is not MembershipState.DECOMMISSIONING
    rest = draft.crowding(replace_voter(report.voters, voter, None))
    return not draft.away(voter), active, rest, report.status.leader == voter, -draft.replicas[voter], voter


def _repair_crowding(draft: Draft, shard: ShardId, report: ShardReport, voters: tuple[NodeId, ...]) -> Repair | None:
    if not draft.improvable(voters):
        return None

    now = draft.crowding(voters)
    learner = _usable_learner(draft, report)
    free = draft.candidates(report, None) + ([learner] if learner is not None else [])
    best = min(
        (
            (
                draft.crowding(replace_voter(voters, leaving, joining)),
                not draft.must_not_lead(leaving),  # otherwise the leader might have to leave with no eligible successor
                -draft.replicas[leaving],
                leaving,
            )
            for leaving in voters
            for joining in free
        ),
        default=None,
    )
    if best is None or best[0] >= now:
        return None

    leaving = best[-1]
    if not _safe(draft, voters, leaving, free[0]):
        return None
    what = draft.domains.improved_level(now, best[0])
    return Repair(shard, Cause.SPREAD, leaving, True, learner, f"two voters share a {what}")


def _replace_decommissioning(draft: Draft, shard: ShardId, report: ShardReport, voters: tuple[NodeId, ...]) -> Repair | None:
    for voter in voters:
        view = draft.view.nodes.get(voter)
        if view is not None and view.standing is MembershipState.DECOMMISSIONING:
            return Repair(shard, Cause.LEAVING, voter, True, _usable_learner(draft, report), f"{voter} is decommissioned")
    return None


def _repair_exposure(draft: Draft, shard: ShardId, report: ShardReport, voters: tuple[NodeId, ...]) -> Repair | None:
    """Change the number of voters if one failure domain has half of them, and no exchange helps.

    Four voters on three hosts depend on one of the hosts, while five or three do not. The number stays within `_voters_wanted`.
    """
    if draft.awaits_regions:
        return None
    fewest, most = _voters_wanted(draft, shard)
    why = f"one failure domain has at least half of its {len(voters)} voters"

    if len(voters) < most:
        helpful = [node for node in draft.targets if node not in voters and _separates(draft, report, None, node)]
        if helpful:
            learner = next((node for node in report.learners if node in helpful), None)
            return Repair(shard, Cause.SPREAD, None, True, learner, why)

    if any(draft.view.nodes[voter].liveness is not Liveness.ALIVE for voter in voters):
        return None
    for size in range(len(voters) - 1, fewest - 1, -1):
        safer = [rest for rest in combinations(voters, size) if _less_exposed(draft, rest, voters)]
        if spare := {voter for rest in safer for voter in voters if voter not in rest}:
            leaving = min(spare, key=lambda voter: _removal_order(draft, report, voter))
            return Repair(shard, Cause.SPREAD, leaving, False, None, why)
    return None


# Helpers for the rules


def _usable_learner(draft: Draft, report: ShardReport) -> NodeId | None:
    """Return the node of a learner that a move can use, because it is eligible for replicas or may soon be reachable again."""
    for learner in report.learners:
        view = draft.view.nodes.get(learner)
        if draft.takes_replicas(learner) or (
            view is not None
            and view.standing is MembershipState.ACTIVE
            and view.liveness in (Liveness.SUSPECT, Liveness.UNKNOWN)
        ):
            return learner
    return None


def _still_best(draft: Draft, report: ShardReport, repair: Repair, free: list[NodeId]) -> bool:
    """Return whether no other node would give a better co-location score than the one that already has the learner."""
    assert repair.learner is not None
    voters = report.voters
    crowding_now = draft.crowding(replace_voter(voters, repair.leaving, repair.learner))
    return not free or crowding_now <= draft.crowding(replace_voter(voters, repair.leaving, free[0]))


def _less_exposed(draft: Draft, voters: tuple[NodeId, ...], than: tuple[NodeId, ...]) -> bool:
    return draft.domains.exposure(voters) < draft.domains.exposure(than)


def _separates(draft: Draft, report: ShardReport, leaving: NodeId | None, joining: NodeId) -> bool:
    """Return whether a move makes a shard less dependent on single failure domains."""
    voters = report.voters
    if leaving is None:
        return _less_exposed(draft, (*voters, joining), voters)
    return draft.crowding(replace_voter(voters, leaving, joining)) < draft.crowding(voters)


def _safe(draft: Draft, voters: tuple[NodeId, ...], leaving: NodeId | None, joining: NodeId | None) -> bool:
    """Whether a majority of the voters is alive after a move."""
    after = replace_voter(voters, leaving, joining)
    return _alive(draft, after) > len(after) // 2


def _why_none(draft: Draft) -> str:
    if not draft.targets:
        return "none is active and alive"
    return f"every eligible node already has one ({', '.join(draft.targets)})"
