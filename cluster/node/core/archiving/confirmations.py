"""Remembers which erasures a leader has confirmed to an operator, and which still wait for the archive.

A request that repeats an unconfirmed erasure must only wait again, whereas the same request after a confirmation asks for a new
erasure. The log cannot tell the two apart. This record is kept only in memory, so callers must allow for unknown erasures.
"""

from __future__ import annotations

import enum
from typing import Final

from cluster.ids import LogIndex, ShardId

ERASURES_MAX: Final = 10_000
"""The number of erasures to remember, which takes about 2 MB."""


class Confirmation(enum.Enum):
    """The state of an erasure for which an operator has waited."""

    PENDING = enum.auto()
    """No operator has been told that the archive has the erasure."""
    GIVEN = enum.auto()
    """An operator has been told that the archive has the erasure."""
    IMPOSSIBLE = enum.auto()
    """The erasure fell into a gap, so the archive has neither its entry nor its marker."""


class Confirmations:
    """The states of the latest erasures for which operators have waited at this node, by shard and log entry."""

    def __init__(self) -> None:
        self._states: dict[tuple[ShardId, LogIndex], Confirmation] = {}

    def get(self, shard: ShardId, entry: LogIndex) -> Confirmation | None:
        """Return the state of an erasure, or None if it is unknown."""
        return self._states.get((shard, entry))

    def advance(self, shard: ShardId, entry: LogIndex, *, is_archived: bool) -> Confirmation:
        """Return and record what to tell an operator who waits for an erasure.

        is_archived: whether the shard's archived log extends to the entry.
        """
        state = self._states.setdefault((shard, entry), Confirmation.PENDING)
        if state is not Confirmation.IMPOSSIBLE:
            state = self._states[shard, entry] = Confirmation.GIVEN if is_archived else Confirmation.PENDING
        if len(self._states) > ERASURES_MAX:
            del self._states[next(iter(self._states))]
        return state

    def on_gap(self, shard: ShardId, missing: range) -> None:
        """Record that these entries of a shard will never be archived."""
        for (own, entry), state in self._states.items():
            if state is Confirmation.PENDING and own == shard and entry in missing:
                self._states[own, entry] = Confirmation.IMPOSSIBLE
