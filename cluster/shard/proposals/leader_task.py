"""The base class for background tasks that a leader runs for its documents.

Each task has its own module and is listed in `LEADER_TASKS` (`leader_tasks.py`).

A task holds only soft state: the documents' state determines the pending work, and an on-disk index lists the documents that
are not in memory. A task's command has no effect unless its document is still waiting for it. A new leader can therefore start
from scratch, and two leaders may safely propose the same command.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, ClassVar, Final, Self

from cluster.errors import ClusterError
from cluster.foundation.empty import NO_ENTRIES, NO_ITEMS
from cluster.foundation.session.operations import Cause, Delta, Operation, Reply
from cluster.ids import Name
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.causes import newest
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.damage import Damage
from cluster.shard.scheduling.clearances import Job
from cluster.shard.waiting.watches import Waiting

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

PREPARED_AT_ONCE: Final = 256
"""The number of commands that a task builds in one step. Admission control decides when they run."""


class Occasion(enum.IntEnum):
    """Why the tasks are notified of a document. Each occasion implies the lower ones."""

    LOADED = enum.auto()
    USED = enum.auto()
    """A client has used the document, and the leader is checking it (`DocumentCache.touched`)."""
    APPLIED = enum.auto()
    """Commands have run on the document."""


class LeaderTask:
    """A background task that only a shard's leader runs. It is created when a document first needs it.

    operations, grants: outgoing operations for the leaders of other documents, and the flow-control credit to return for data
    received from those leaders. The node core sends both, and routes the responses back to the task
    (`cluster.node.core.clients.document_streams`).
    causes: the causal dependencies of the commands from the last `take` (`cluster.shard.model.causes`).
    """

    __slots__ = ("_cache", "_damage", "causes", "grants", "operations")

    occasion: ClassVar[Occasion] = Occasion.LOADED
    """The lowest occasion on which `concerns` and `on_change` are called."""
    features: ClassVar[Mapping[str, object]] = NO_ENTRIES
    """The attributes of a `LiveDocument` that can give the task work, each with its value in a document that does not use the
    feature. Commands on an existing document that uses no task's features, and that no task has `tracked`, are not reported.
    """
    restarts: ClassVar[bool] = False
    """Whether a new instance starts right after `end` if the replica is still the leader."""

    def __init__(self, cache: DocumentCache, damage: Damage) -> None:
        self._cache = cache
        self._damage = damage
        self.operations: list[Operation] = NO_ITEMS
        self.causes: list[Cause] = NO_ITEMS
        self.grants: list[tuple[int, int]] = NO_ITEMS

    @classmethod
    def begin(cls, replica: ShardReplica) -> Self:
        """Create the task for this leader."""
        return cls(replica.cache, replica.damage)

    @staticmethod
    def concerns(live: LiveDocument) -> bool:
        """Return whether this document needs the task. It is called before `on_change`, until the task runs."""
        return False

    @staticmethod
    def waits(cache: DocumentCache) -> bool:
        """Return whether any existing document needs the task. It is called once, before the leader's first turn writes."""
        return False

    @property
    def tracked(self) -> tuple[Collection[Name], ...]:
        """The documents that `on_change` must forget once they have lost their `features`."""
        return ()

    @property
    def at_rest(self) -> bool:
        """Whether `take` has nothing to do until a document changes."""
        return False

    @property
    def urgent(self) -> bool:
        """Whether `take` has work to do now."""
        return False

    @property
    def deadline_ms(self) -> float:
        """When `take` next has work to do, by this node's clock."""
        return math.inf

    @property
    def due_ms(self) -> float:
        """When `take` or `step` next has work to do, in the shard's time."""
        return math.inf

    @property
    def step_ms(self) -> float:
        """When `step` next has work, by this node's clock. Only this time also wakes a leader that cannot propose."""
        return math.inf

    @property
    def awaited(self) -> bool:
        """Whether the task holds operations that may include watches, which must end when their gateway is gone."""
        return False

    def on_change(self, live: LiveDocument, turn: ReadyBuilder) -> None:
        """Handle a document that was loaded, used or changed. See `occasion`."""

    def step(self, now_ms: float, time_ms: int, turn: ReadyBuilder) -> None:
        """Do the work that needs no entry. It is called in every step of the replica, unless all tasks are at rest."""

    def take(self, now_ms: float, time_ms: int) -> list[LogCommand]:
        """Return the commands that are due, at most about `PREPARED_AT_ONCE`. `time_ms` is the shard's time.

        It is called before the turn writes anything, so the on-disk index covers every saved document.
        """
        return []

    def take_jobs(self, now_ms: float, time_ms: int) -> list[Job]:
        """Return the commands of `take` as jobs. A task that needs its commands' replies overrides this to number them."""
        if not (commands := self.take(now_ms, time_ms)):
            return NO_ITEMS
        causes = newest(self.causes)
        return [Job(command, 0, causes) for command in commands]

    def take_barrier(self) -> list[LogCommand]:
        """Return commands for a separate entry that bypasses admission control and ends the batch.

        No other batch starts until that entry is applied.
        """
        return NO_ITEMS

    def is_stale(self, command: LogCommand) -> bool:
        """Return whether a background command that has waited in the admission queue must be withdrawn."""
        return False

    def on_responses(self, events: list[Reply | Delta], now_ms: float) -> None:
        """Handle responses from the leaders of other documents."""

    def on_concluded(self, commands: list[LogCommand], replies: list[Reply], turn: ReadyBuilder) -> None:
        """Handle applied commands, which may include commands that this task did not propose.

        replies: the replies to the leader's own commands.
        """

    def on_rejected(self, commands: list[LogCommand], now_ms: float, turn: ReadyBuilder) -> None:
        """Handle commands that Raft rejected, or that were withdrawn from the queue."""
        self.on_concluded(commands, NO_ITEMS, turn)

    def end(self, error: ClusterError, leader: str, turn: ReadyBuilder) -> list[Waiting]:
        """Stop, because the replica no longer serves. Fail each waiting operation, or return it to be redirected.

        error: why the replica does not serve.
        leader: the leader's node, or empty if it is unknown.
        """
        return NO_ITEMS
