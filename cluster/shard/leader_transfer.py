"""Transfers leadership away from a leader that cannot serve, so that clients do not have to wait for an election timeout.

The leader tries the voters in turn until one takes over. It prefers the voter with the fewest attempts, then one with an
accurate clock, then the one with the longest log. A failed attempt costs an election timeout (see `cluster.raft.transfer`).

Invariant: this module only requests a transfer. Raft decides whether the successor's log is complete and who may lead.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import ReplicaId, Term
from cluster.raft.core import Raft
from cluster.raft.events import Transfer
from cluster.shard.messages.ready import ReadyBuilder

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica


class LeaderTransfer:
    """Chooses a successor for a leader that cannot serve, and counts the transfers tried to each voter in the current term."""

    __slots__ = ("_term", "_tried")

    def __init__(self) -> None:
        self._term = Term(0)
        self._tried: dict[ReplicaId, int] = NO_ENTRIES

    def attempt(self, leader: ShardReplica, now_ms: float, turn: ReadyBuilder, wrong_clocks: Collection[ReplicaId]) -> None:
        """Start a transfer, unless one is in progress or there is no other voter."""
        successor = self._successor(leader.raft, wrong_clocks)
        if successor is not None:
            leader.handle(Transfer(successor), now_ms, turn)

    def _successor(self, raft: Raft, wrong_clocks: Collection[ReplicaId]) -> ReplicaId | None:
        if raft.transferring_to is not None:
            return None
        if raft.term != self._term:
            self._term = raft.term
            self._tried = {}
        matches = raft.progress
        others = [voter for voter in raft.configuration.voters if voter != raft.replica and voter in matches]
        if not others:
            return None
        chosen = min(others, key=lambda voter: (self._tried.get(voter, 0), voter in wrong_clocks, -matches[voter], voter))
        self._tried[chosen] = self._tried.get(chosen, 0) + 1
        return chosen
