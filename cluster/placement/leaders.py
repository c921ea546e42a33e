"""Decides which node leads each shard: transfers leadership away from nodes that should not lead, and balances the rest.

Leaderships that must leave a node go at once, several at a time, because a transfer is cheap and can be undone. Transfers for
balance go one at a time, because clients of a shard wait during its transfer. Where nodes differ by hundreds, a share of the
difference goes at a time; one by one would take an hour.

The fullest node may share no shard with the emptiest one. Then leadership passes through nodes between them. The last transfer
of such a path is made first, so that no node ever leads more shards than before.

A leader whose replica is to be removed transfers its leadership first. The successor is chosen here and not by the move: a node
that should not lead would be told to transfer it back.

A node that does not take over a leadership, for a reason that cannot be seen here, is asked last for a while (`Draft.avoid`).

A node with a wrong clock gets no leadership for balance: it would hand over at once. If a leader must go, such a node is the
last choice.

Invariant: a node is asked to lead only if it is alive and may lead, and if its replica lacks no more than the rules allow.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Iterator
from typing import Final

from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.placement.draft import Draft
from cluster.placement.plan import Cause, State
from cluster.placement.view import Liveness, ShardReport

LOAD_GAIN_MIN: Final = 1 / 4
"""A transfer for load must relieve the busiest node by this share of `split_load`, the load that makes a shard busy."""

UNEVEN_SHARE: Final = 1 / 8
"""How many leaderships are transferred for balance at a time: this share of the largest difference, at least one."""

Successors = dict[NodeId, dict[NodeId, list[list[ShardId]]]]
"""By leader and possible successor: the shards whose leadership could go from one to the other. Those that the same nodes could
lead share a list, the least busy last. No list is empty."""


def leave_nodes(draft: Draft, shards: list[ShardId]) -> Iterator[None]:
    """Order the transfer of leaderships away from nodes that should lead nothing. Pauses after each shard."""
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
            draft.explain(shard, state, f"{why}, and no other voter is there and has what is needed to lead")
        elif transfers >= draft.rules.handovers_max:
            draft.explain(shard, State.WAITING, f"{why}; as many leaderships are handed over as may be at a time")
        else:
            transfers += 1
            draft.transfer(shard, to, Cause.LEAVING, why)


def leave_replica(draft: Draft, shard: ShardId, leaving: NodeId, cause: Cause, why: str) -> bool:
    """Before the voter on `leaving` is removed, transfer its leadership. False when it does not lead, or is the only voter.

    A voter that should not lead gets the leadership only from another one that should not.
    """
    report = draft.known[shard]
    if report.status.leader != leaving or leaving not in report.voters or len(report.voters) == 1:
        return False  # the only voter leads until its replacement votes
    to = _successor(draft, report)
    if to is None and draft.must_not_lead(leaving):
        to = next(iter(_voters_ready_to_lead(draft, report)), None)
    if to is None:
        draft.explain(shard, State.WAITING, f"{why}; {leaving} leads it, and no other voter can take over")
    else:
        draft.transfer(shard, to, cause, f"{why}, and {leaving} leads it")
    return True


def balance_counts(draft: Draft, shards: list[ShardId]) -> Iterator[None]:
    """Order transfers that even out how many shards each node leads. Pauses after each."""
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
    """Order one transfer for balance. False when none helps."""
    least = min(draft.leads[node] for node in draft.targets)
    for start in sorted(draft.targets, key=lambda node: (-draft.leads[node], node)):
        if draft.leads[start] - least < 2:
            return False
        transfer = _last_of_path(draft, successors, start)
        if transfer is not None:
            leader, to = transfer
            why = f"{start} leads {draft.leads[start]} shards, others {least}; {leader} leads it"
            alike = min(successors[leader][to], key=lambda shards: (_load(draft, shards[-1]), shards[-1]))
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
    """The last transfer, (leader, successor), of the shortest path from `start` to a node that leads at least two fewer."""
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
    """shards: those that may get another leader besides those at rest."""
    successors: Successors = {node: {} for node in draft.targets}

    def add(leader: NodeId | None, able: Iterable[NodeId], alike: list[ShardId]) -> None:
        if leader in successors:
            for to in able:
                successors[leader].setdefault(to, []).append(alike)

    for place, at_rest in draft.at_rest.items():
        add(place.leader, _able_to_lead(draft, draft.known[at_rest[0]]), at_rest[::-1])
    others: dict[tuple[NodeId | None, tuple[NodeId, ...]], list[ShardId]] = {}
    for shard in sorted(shards, key=lambda shard: (_load(draft, shard), shard), reverse=True):
        report = draft.known[shard]
        # The leader of the system shard runs the controller, and the next one would have to learn everything again.
        if shard != SYSTEM_SHARD and shard not in draft.orders and report.stable:
            able = tuple([to for to in _able_to_lead(draft, report) if (shard, to) not in draft.avoid])
            others.setdefault((report.place.leader, able), []).append(shard)
    for (leader, able), alike in others.items():
        add(leader, able, alike)
    return successors


def balance_load(draft: Draft, shards: list[ShardId], due_ms: float) -> bool:
    """Transfer one busy shard from a node that leads too many of them to one with less to do. False when no transfer helps, and
    before `due_ms`.

    Even counts are not enough: both halves of a shard that was split for its load could stay on one node.
    """
    limit = 1000 * draft.rules.split_load
    loads: Counter[NodeId | None] = Counter(dict.fromkeys(draft.targets, 0))
    for shard in draft.looked_at:  # a shard at rest has no load that counts
        leader = draft.known[shard].place.leader
        if leader in loads:
            loads[leader] += _load(draft, shard)
    best: tuple[float, ShardId, NodeId] | None = None
    for shard in shards:
        report = draft.known[shard]
        leader = report.status.leader
        load = _load(draft, shard)
        if not load or shard == SYSTEM_SHARD or loads[leader] <= limit or not report.stable:
            continue
        for to in _able_to_lead(draft, report):
            assert leader is not None, "only leaders report"
            highest = max(loads[leader] - load, loads[to] + load)
            if highest < loads[leader] - LOAD_GAIN_MIN * limit and draft.leads[to] <= draft.leads[leader]:
                best = min(best or (highest, shard, to), (highest, shard, to))
    if best is None:
        return False
    if draft.now_ms < due_ms:
        draft.look_again(due_ms)  # a steady load is no news
        return False
    _, shard, to = best
    busy = draft.known[shard].status.leader
    draft.transfer(shard, to, Cause.LEADERS, f"commands of what {busy} leads take {loads[busy] / 10:.0f} % of a core")
    return True


def _load(draft: Draft, shard: ShardId) -> int:
    weight = draft.known[shard].weight
    return weight.load_permille if weight is not None else 0


def _successor(draft: Draft, report: ShardReport) -> NodeId | None:
    return next(iter(_allowed_to_lead(draft, report)), None)


def _able_to_lead(draft: Draft, report: ShardReport) -> list[NodeId]:
    """The other voters that may take over and keep it, those that lead the fewest shards first."""
    wrong = draft.worse_clocks(report.place)
    return [node for node in _allowed_to_lead(draft, report) if node not in wrong]


def _allowed_to_lead(draft: Draft, report: ShardReport) -> list[NodeId]:
    """The other voters that may take over, those with wrong clocks last."""
    return [
        node
        for node in _voters_ready_to_lead(draft, report)
        if not draft.must_not_lead(node) and draft.view.nodes[node].liveness is Liveness.ALIVE
    ]


def _voters_ready_to_lead(draft: Draft, report: ShardReport) -> list[NodeId]:
    """The other voters that are not away and lack little of the log, also on nodes that should not lead."""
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
