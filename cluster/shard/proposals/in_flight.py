"""Entries that this leader proposed and has not applied yet, and the clients that wait for them.

Invariant: every client is answered once: by apply when the entry is applied, or by `lose` when this replica can no longer learn
the outcome.
"""

from __future__ import annotations

from msgspec import Struct

from cluster.empty import NO_ITEMS
from cluster.errors import Applied, Unavailable
from cluster.ids import LogIndex, Term
from cluster.session.failures import failure_of
from cluster.session.operations import Reply
from cluster.shard.apply.answers import Origin
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import LogCommand
from cluster.shard.proposals.admission import Admission

COMMANDS_WAITING_MAX = 65_536
"""Commands that are proposed here and not applied yet. Above this, new ones are refused. Raft limits what waits for commit;
this limits what waits for a slow or stalled apply."""


class Proposed(Struct):
    """An entry in flight, the clients that wait for it, and its commands."""

    index: LogIndex
    term: Term
    origins: list[Origin]
    commands: list[LogCommand]


class InflightProposals:
    """Proposals in log order. They are in a list, which is short when it is full. An empty deque would take 600 bytes, and most
    shards propose nothing.
    """

    __slots__ = ("_commands", "_waiting", "admission", "has_split")

    def __init__(self) -> None:
        self._waiting: list[Proposed] = NO_ITEMS
        self._commands = 0
        self.admission: Admission | None = None
        """What waits to be proposed. Exists while this replica leads and many commands, or slow ones, have come."""
        self.has_split = False
        """Whether the last proposal splits the shard. Such an entry has no commands."""

    @property
    def full(self) -> bool:
        return self._commands >= COMMANDS_WAITING_MAX

    def add(self, proposed: Proposed) -> None:
        if not self._waiting:
            self._waiting = []
        assert not self.has_split, "nothing is proposed after a split before it is applied"
        self.has_split = not proposed.commands
        self._waiting.append(proposed)
        self._commands += len(proposed.commands)

    def at(self, index: LogIndex) -> Proposed | None:
        """The oldest proposal, if it is entry `index`."""
        return self._waiting[0] if self._waiting and self._waiting[0].index == index else None

    def applied(self, proposed: Proposed) -> None:
        """The oldest proposal was applied, and its clients are answered."""
        assert self._waiting[0] is proposed, "entries are applied in order"
        del self._waiting[0]
        self.has_split = self.has_split and bool(self._waiting)
        self._commands -= len(proposed.commands)

    def lose(self, turn: ReadyBuilder) -> None:
        """Tell all clients that the outcome is unknown, because a proposed entry may still be committed."""
        error = Unavailable("leadership ended while the command was on its way", applied=Applied.UNKNOWN, retry_after_ms=20)
        failure = failure_of(error)
        for proposed in self._waiting:
            for stream, operation in proposed.origins:
                turn.reply(stream, Reply(operation, 0, 0, b"", failure))
        self._waiting.clear()
        self._commands = 0
        self.has_split = False


NOTHING_PROPOSED = InflightProposals()
"""Shared by all replicas that have proposed nothing. Nothing is added to it."""
