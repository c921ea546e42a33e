"""Tracks the entries that this leader has proposed but not yet applied, and the clients that wait for them.

Invariant: every client receives exactly one reply, either when the entry is applied, or from `lose` when this replica can no
longer learn the outcome.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from cluster.errors import Applied, Unavailable
from cluster.foundation.empty import NO_ENTRIES, NO_ITEMS
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Reply
from cluster.ids import LogIndex, Name, Term
from cluster.shard.apply.answers import Origin
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import LogCommand
from cluster.shard.proposals.admission import Admission
from cluster.shard.scheduling.clearances import Clearances, Grant

COMMANDS_WAITING_MAX = 65_536
"""The maximum number of proposed but unapplied commands, beyond which new ones are rejected. Raft bounds the uncommitted
entries; this bounds the backlog of a slow or stalled apply.
"""
BYTES_WAITING_MAX = 64 * 1024 * 1024
"""The same bound on the size of their entries."""


class InflightEntry(Struct):
    """An in-flight entry, with its commands and the clients that wait for it.

    grant: the clearances that are returned when it is applied. The last entry of a step has those of the whole step.
    """

    index: LogIndex
    term: Term
    origins: list[Origin]
    commands: list[LogCommand]
    grant: Grant | None = None
    size_bytes: int = 0

    def part(self, offsets: Sequence[int]) -> InflightEntry:
        """Return some of the commands with their clients."""
        return InflightEntry(self.index, self.term, [self.origins[at] for at in offsets], [self.commands[at] for at in offsets])


class InflightProposals:
    """A queue of a leader's proposed but unapplied entries, in log order.

    It uses a list instead of a deque, because an empty deque takes 600 bytes and most shards propose nothing. The list stays
    short even under full load.
    """

    __slots__ = ("_bytes", "_commands", "_waiting", "admission", "clearances", "has_split", "paused")

    def __init__(self) -> None:
        self._waiting: list[InflightEntry] = NO_ITEMS
        self._commands = self._bytes = 0
        self.admission: Admission | None = None
        """The queue of commands that are not yet proposed.

        It exists only on a leader that has received many or slow commands.
        """
        self.clearances: Clearances | None = None
        self.paused: dict[tuple[Name, LogIndex], InflightEntry] = NO_ENTRIES
        """For each busy document, its parts of entries that have otherwise been applied."""
        self.has_split = False
        """Whether the last proposal splits the shard. Such an entry has no commands."""

    @property
    def full(self) -> bool:
        return self._commands >= COMMANDS_WAITING_MAX or self._bytes >= BYTES_WAITING_MAX

    def add(self, proposed: InflightEntry) -> None:
        if not self._waiting:
            self._waiting = []
        assert not self.has_split, "nothing is proposed after a split before it is applied"
        self.has_split = not proposed.commands
        self._waiting.append(proposed)
        self._commands += len(proposed.commands)
        self._bytes += proposed.size_bytes

    def at(self, index: LogIndex) -> InflightEntry | None:
        """Return the oldest proposal if its log index is `index`."""
        return self._waiting[0] if self._waiting and self._waiting[0].index == index else None

    def has_commands(self, name: Name) -> bool:
        """Return whether a document has commands in flight."""
        return any((command.space, command.key) == name for proposed in self._waiting for command in proposed.commands)

    def _return_clearances(self, proposed: InflightEntry, *, applied: bool) -> None:
        if proposed.grant is not None and self.clearances is not None:
            self.clearances.finish(proposed.grant, applied=applied)

    def remove_applied(self, proposed: InflightEntry) -> None:
        """Remove the oldest proposal, which has been applied and replied to."""
        assert self._waiting[0] is proposed, "entries are applied in order"
        del self._waiting[0]
        self._return_clearances(proposed, applied=True)
        self.has_split = self.has_split and bool(self._waiting)
        self._commands -= len(proposed.commands)
        self._bytes -= proposed.size_bytes

    def lose(self, turn: ReadyBuilder) -> None:
        """Reply to all waiting clients that the outcome is unknown, because a proposed entry may still be committed."""
        error = Unavailable("leadership ended while the command was in flight", applied=Applied.UNKNOWN, retry_after_ms=20)
        failure = failure_of(error)
        for proposed in (*self.paused.values(), *self._waiting):
            self._return_clearances(proposed, applied=False)
            for stream, operation in proposed.origins:
                turn.reply(stream, Reply(operation, 0, 0, b"", failure))
        self._waiting.clear()
        self.paused = NO_ENTRIES
        self._commands = self._bytes = 0
        self.has_split = False


NOTHING_PROPOSED = InflightProposals()
"""An empty instance shared by all replicas that have proposed nothing. It must not be modified."""
