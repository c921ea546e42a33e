"""Quorum arithmetic, shared by elections, commits, reads and CheckQuorum so that they cannot disagree (trap 36).

`agreed_value` and `vote_result` take a configuration, which may be joint. `majority_value` and `tally` handle one voter set.

Invariant: any two quorums of one configuration intersect.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TypeVar

from cluster.ids import NodeId, ReplicaId
from cluster.raft.messages import Configuration

Value = TypeVar("Value", int, float)


class VoteResult(enum.Enum):
    """The outcome of an election or pre-vote, given the votes received so far."""

    WON = "won"
    LOST = "lost"
    PENDING = "pending"


def majority(voters: int) -> int:
    """Return the size of the smallest majority of this many voters."""
    assert voters > 0, "a quorum requires at least one voter"
    return voters // 2 + 1


def majority_value(values: Iterable[Value]) -> Value:
    """Return the highest value that a majority has reached, given one value per voter."""
    ordered = sorted(values)
    return ordered[-majority(len(ordered))]


def has_quorum(nodes: frozenset[NodeId], voters: Sequence[NodeId | None], outgoing: Sequence[NodeId | None] = ()) -> bool:
    """Return whether `nodes` includes a majority of the voters, and also of the outgoing voters in joint consensus."""
    return all(2 * len(nodes.intersection(half)) > len(half) for half in (voters, outgoing) if half)


def tally(voters: Iterable[ReplicaId], votes: Mapping[ReplicaId, bool]) -> VoteResult:
    """Count one vote for each of `voters`, ignoring votes from other replicas (trap 15)."""
    granted = refused = total = 0
    for voter in voters:
        total += 1
        vote = votes.get(voter)
        if vote is not None:
            granted += vote
            refused += not vote
    needed = majority(total)
    if granted >= needed:
        return VoteResult.WON
    return VoteResult.LOST if refused > total - needed else VoteResult.PENDING


def agreed_value(configuration: Configuration, value_of: Callable[[ReplicaId], Value]) -> Value:
    """Return the highest value that a majority of the voters, and of any outgoing voters, has reached (thesis 4.3)."""
    value = majority_value(map(value_of, configuration.voters))
    if configuration.outgoing:
        value = min(value, majority_value(map(value_of, configuration.outgoing)))
    return value


def vote_result(configuration: Configuration, votes: Mapping[ReplicaId, bool]) -> VoteResult:
    """Count the votes. A joint configuration needs a majority of the new and of the old voters."""
    verdict = tally(configuration.voters, votes)
    if not configuration.outgoing or verdict is VoteResult.LOST:
        return verdict
    other = tally(configuration.outgoing, votes)
    return verdict if other is VoteResult.WON else other
