"""Decides which node leads each shard: moves leadership off nodes that should not lead, and rebalances the rest.

Mandatory transfers start immediately, several at a time, because a transfer is cheap and reversible. Rebalancing transfers run
one at a time, because a shard's clients wait during its transfer. If the counts differ by hundreds, a fraction of the
difference is transferred at a time, because single transfers would take an hour.

The most loaded node may share no shard with the least loaded one. Leadership then moves along a path of intermediate nodes,
last hop first, so that no intermediate node ever leads more shards than before.

A leader whose replica is to be removed transfers leadership first. The successor is chosen here rather than by the move, which
could pick a node that should not lead and would be ordered to transfer it back.

Across regions, leaders are balanced only among voters that are equally good for the shard's callers. A transfer that is needed
for any other reason goes to the voter that is best for them.

A node that fails to take over leadership for an unknown reason is tried last for a while (`Draft.avoid`).

A node with a wrong clock is never a rebalancing target, because it would immediately give up leadership. For a mandatory
transfer, it is the last choice.

Invariant: a node is asked to lead only if it is alive and allowed to lead, and its replica's lag is within the limit.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Iterator
from typing import Final

from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.placement.draft import Draft
from cluster.shard.placement.plan import Cause, State
from cluster.shard.placement.view import Liveness, ShardReport

LOAD_GAIN_MIN: Final = 1 / 4
"""A transfer for load must relieve the busy node by at least this fraction of `split_load`, the split threshold."""

UNEVEN_SHARE: Final = 1 / 8
"""The number of concurrent rebalancing transfers, as a fraction of the largest difference in counts. At least one is made."""

Successors = dict[NodeId, dict[NodeId, list[list[ShardId]]]]
"""For each leader and possible successor, the shards whose leadership could move from one to the other.

Shards with the same eligible successors share a list, with the least busy shard last. No list is empty.
"""


def leave_nodes(draft: Draft, shards: list[ShardId]) -> Iterator[None]:
    """Order leadership transfers away from nodes that should not lead. Yields after each shard."""
    transfers = 0
    for shard in shards:
        yield
        report = draft.known[shard]
        leader = report.status.leader
        assert leader is not None
        why = draft.must_not_lead(leader)
        if not why:
            continue
        to = _successor(draft, report)
        if to is None:
            others = [node for node in report.voters if node != leader]
            state = State.WAITING if others else State.BLOCKED
            draft.explain(shard, state, f"{why}, and no other voter is available and up to date")
        elif transfers >= draft.rules.handovers_max:
            draft.explain(shard, State.WAITING, f"{why}; the limit on concurrent leadership transfers is reached")
        else:
            transfers += 1
            draft.transfer(shard, to, Cause.LEAVING, why)


def leave_replica(draft: Draft, shard: ShardId, leaving: NodeId, cause: Cause, why: str) -> bool:
    """Transfer leadership before the voter on `leaving` is removed. Returns False if it does not lead or is the only voter.

    A voter that should not lead receives leadership only from another such voter.
    """
    report = draft.known[shard]
    if report.status.leader != leaving or leaving not in report.voters or len(report.voters) == 1:
        return False  # a sole voter leads until its replacement is promoted
    to = _successor(draft, report)
    if to is None and draft.must_not_lead(leaving):
        to = next(iter(_voters_ready_to_lead(draft, report)), None)
    if to is None:
        draft.explain(shard, State.WAITING, f"{why}; {leaving} leads it, and no other voter can take over")
    else:
        draft.transfer(shard, to, cause, f"{why}, and {leaving} leads it")
    return True


def balance_counts(draft: Draft, shards: list[ShardId]) -> Iterator[None]:
    """Order transfers that even out the number of shards that each node leads. Yields after each."""
    if len(draft.targets) < 2 or _difference(draft) < 2:
        return
    successors = _possible_successors(draft, shards)
    for _ in range(max(1, int(UNEVEN_SHARE * _difference(draft)))):
        if not _order_one(draft, successors):
            return
        yield


def _difference(draft: Draft) -> int:
    leads = [draft.leads[node] for node in draft.targets]
    return max(leads) - min(leads)


def _order_one(draft: Draft, successors: Successors) -> bool:
    """Order one rebalancing transfer. Returns False if none would help."""
    least = min(draft.leads[node] for node in draft.targets)
    for start in sorted(draft.targets, key=lambda node: (-draft.leads[node], node)):
        if draft.leads[start] - least < 2:
            return False
        transfer = _last_of_path(draft, successors, start)
        if transfer is not None:
            leader, to = transfer
            why = f"{start} leads {draft.leads[start]} shards and another node only {least}; its leader is {leader}"
            alike = min(successors[leader][to], key=lambda shards: (load_of(draft, shards[-1]), shards[-1]))
            draft.transfer(alike.pop(), to, Cause.LEADERS, why)
            if not alike:
                _drop_empty(successors[leader])
            return True
    return False


def _drop_empty(successors: dict[NodeId, list[list[ShardId]]]) -> None:
    for to, lists in list(successors.items()):
        successors[to] = [shards for shards in lists if shards]
        if not successors[to]:
            del successors[to]


def _last_of_path(draft: Draft, successors: Successors, start: NodeId) -> tuple[NodeId, NodeId] | None:
    """Return the last hop (leader, successor) of the shortest path from `start` to a node that leads at least two fewer."""
    came_from: dict[NodeId, NodeId] = {start: start}
    queue = deque([start])
    while queue:
        node = queue.popleft()
        if draft.leads[start] - draft.leads[node] >= 2:
            return came_from[node], node
        for following in sorted(successors[node], key=lambda each: (draft.leads[each], each)):
            if following not in came_from:
                came_from[following] = node
                queue.append(following)
    return None


def _possible_successors(draft: Draft, shards: list[ShardId]) -> Successors:
    """Build the graph of possible transfers for `shards` and for those in `Draft.at_rest`."""
    successors: Successors = {node: {} for node in draft.targets}

    def add(leader: NodeId | None, able: Iterable[NodeId], alike: list[ShardId]) -> None:
        if leader in successors:
            for to in able:
                successors[leader].setdefault(to, []).append(alike)

    for placement, at_rest in draft.at_rest.items():
        add(placement.leader, _equals(draft, draft.known[at_rest[0]]), at_rest[::-1])
    others: dict[tuple[NodeId | None, tuple[NodeId, ...]], list[ShardId]] = {}
    for shard in sorted(shards, key=lambda shard: (load_of(draft, shard), shard), reverse=True):
        report = draft.known[shard]
        # Leave the system shard alone: its leader runs the controller, and a new one would have to collect all reports again.
        if shard != SYSTEM_SHARD and shard not in draft.orders and report.stable:
            able = tuple([to for to in _equals(draft, report) if (shard, to) not in draft.avoid])
            others.setdefault((report.place.leader, able), []).append(shard)
    for (leader, able), alike in others.items():
        add(leader, able, alike)
    return successors


def _equals(draft: Draft, report: ShardReport) -> list[NodeId]:
    return draft.latencies.equals(report, able_to_lead(draft, report))


def balance_load(draft: Draft, shards: list[ShardId], due_ms: float) -> ShardId | None:
    """Transfer one busy shard from an overloaded leader to a less loaded node. Returns that shard, or None.

    Nothing is ordered before `due_ms`. Even counts are not enough, because both halves of a shard that was split for load could
    stay on one node.
    """
    limit = 1000 * draft.rules.split_load
    loads = leader_loads(draft)

    best: tuple[float, ShardId, NodeId] | None = None
    for shard in shards:
        report = draft.known[shard]
        leader = report.status.leader
        load = load_of(draft, shard)
        if not load or shard == SYSTEM_SHARD or loads[leader] <= limit or not report.stable:
            continue
        assert leader is not None, "only leaders report"
        highest = {to: max(loads[leader] - load, loads[to] + load) for to in able_to_lead(draft, report)}
        relieving = [
            to for to in highest if _is_relief(draft, loads[leader], highest[to]) and draft.leads[to] <= draft.leads[leader]
        ]
        for to in draft.latencies.cheapest(report, relieving):
            best = min(best or (highest[to], shard, to), (highest[to], shard, to))

    if best is None:
        return None
    if draft.now_ms < due_ms:
        draft.look_again(due_ms)  # a steady load triggers no report, so set a timer
        return None

    _, shard, to = best
    busy = draft.known[shard].status.leader
    draft.transfer(shard, to, Cause.LEADERS, f"the shards that {busy} leads use {loads[busy] / 10:.0f} % of a core")
    return shard


def would_overload(draft: Draft, shard: ShardId, to: NodeId, loads: Counter[NodeId | None]) -> bool:
    """Return whether `balance_load` could take a shard away again if `to` led it. `loads` is from `leader_loads`."""
    load = load_of(draft, shard)
    after = loads[to] + load
    is_overloaded = load > 0 and after > 1000 * draft.rules.split_load
    return is_overloaded and _is_relief(draft, after, max(loads[to], loads[draft.known[shard].place.leader]))


def leader_loads(draft: Draft) -> Counter[NodeId | None]:
    """Return the total load of the shards that each node leads, in permille of a core."""
    loads: Counter[NodeId | None] = Counter(dict.fromkeys(draft.targets, 0))
    for shard in draft.looked_at:  # shards in `at_rest` have no significant load
        leader = draft.known[shard].place.leader
        if leader in loads:
            loads[leader] += load_of(draft, shard)
    return loads


def can_hand_over_half(draft: Draft, shard: ShardId, loads: Counter[NodeId | None]) -> bool:
    """Return whether `balance_load` would find another leader for half of a shard. `loads` is from `leader_loads`."""
    report = draft.known[shard]
    half = load_of(draft, shard) / 2
    before = loads[report.place.leader]
    return any(_is_relief(draft, before, max(before - half, loads[to] + half)) for to in able_to_lead(draft, report))


def _is_relief(draft: Draft, before: float, after: float) -> bool:
    """Return whether lowering the load of the busier of two nodes from `before` to `after` is worth a transfer."""
    return after < before - LOAD_GAIN_MIN * 1000 * draft.rules.split_load


def load_of(draft: Draft, shard: ShardId) -> int:
    """Return the measured load of a shard, in permille of a core."""
    weight = draft.known[shard].weight
    return weight.load_permille if weight is not None else 0


def _successor(draft: Draft, report: ShardReport) -> NodeId | None:
    """Return the voter to take over when the leader must go: the best for the callers among the least objectionable."""
    allowed = _allowed_to_lead(draft, report)
    unobjectionable = [node for node in able_to_lead(draft, report) if (report.status.shard, node) not in draft.avoid]
    return next(iter(draft.latencies.cheapest(report, unobjectionable) or allowed), None)


def able_to_lead(draft: Draft, report: ShardReport) -> list[NodeId]:
    """Return the other voters that may take over leadership and would keep it, those with the fewest leaderships first."""
    wrong = draft.worse_clocks(report.place)
    return [node for node in _allowed_to_lead(draft, report) if node not in wrong]


def _allowed_to_lead(draft: Draft, report: ShardReport) -> list[NodeId]:
    """Return the other voters that may take over leadership, those with wrong clocks last."""
    return [
        node
        for node in _voters_ready_to_lead(draft, report)
        if not draft.must_not_lead(node) and draft.view.nodes[node].liveness is Liveness.ALIVE
    ]


def _voters_ready_to_lead(draft: Draft, report: ShardReport) -> list[NodeId]:
    """Return the other voters that are alive and nearly caught up, including those on nodes that should not lead."""
    status = report.status
    if status.outgoing or status.transferring_to is not None:
        return []
    found = [
        member.node
        for member in status.members
        if member.replica in status.voters
        and member.node != status.leader
        and member.lag <= draft.rules.catch_up_entries
        and not draft.away(member.node)
    ]
    wrong = draft.worse_clocks(report.place)
    return sorted(found, key=lambda node: ((status.shard, node) in draft.avoid, node in wrong, draft.leads[node], node))
