"""The base class for background tasks that a leader runs for its documents.

Each task has its own module and is listed in `LEADER_TASKS` (`leader_tasks.py`).

A task holds only soft state: the documents' state determines the pending work, and an on-disk index lists the documents that
are not in memory. A task's command has no effect unless its document is still waiting for it. A new leader can therefore start
from scratch, and two leaders may safely propose the same command.
"""

from __future__ import annotations

import math
from typing import Final, Self

from cluster.foundation.empty import NO_ITEMS
from cluster.foundation.session.operations import Cause, Delta, Operation, Reply
from cluster.ids import Term
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.persistence.cache import DocumentCache

PREPARED_AT_ONCE: Final = 256
"""The number of commands that a task builds in one step. Admission control decides when they run."""


class LeaderTask:
    """A background task that only a shard's leader runs. It is created when a document first needs it.

    operations, grants: outgoing operations for the leaders of other documents, and the flow-control credit to return for data
    received from those leaders. The node core sends both, and routes the responses back to the task
    (`cluster.node.core.clients.document_streams`).
    causes: the causal dependencies of the commands from the last `take` (`cluster.shard.model.causes`).
    """

    __slots__ = ("_cache", "causes", "grants", "operations")

    def __init__(self, cache: DocumentCache) -> None:
        self._cache = cache
        self.operations: list[Operation] = NO_ITEMS
        self.causes: list[Cause] = NO_ITEMS
        self.grants: list[tuple[int, int]] = NO_ITEMS

    @classmethod
    def begin(cls, cache: DocumentCache, term: Term, metadata: MetadataCache) -> Self:
        """Create the task for the leader of this term."""
        return cls(cache)

    @staticmethod
    def concerns(live: LiveDocument) -> bool:
        """Return whether this document needs the task. It is called after every change, so it must be cheap."""
        return False

    @staticmethod
    def waits(cache: DocumentCache) -> bool:
        """Return whether any existing document needs the task. It is called once, before the leader's first turn writes."""
        return False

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

    def changed(self, live: LiveDocument) -> None:
        """Handle a document that was loaded, or changed by a command."""

    def take(self, now_ms: float, time_ms: int) -> list[LogCommand]:
        """Return the commands that are due, at most about `PREPARED_AT_ONCE`. `time_ms` is the shard's time.

        It is called before the turn writes anything, so the on-disk index covers every saved document.
        """
        return []

    def arrived(self, events: list[Reply | Delta], now_ms: float) -> None:
        """Handle responses from the leaders of other documents."""

    def concluded(self, commands: list[LogCommand]) -> None:
        """Handle applied commands, which may include commands that this task did not propose."""

    def refused(self, commands: list[LogCommand], now_ms: float) -> None:
        """Handle commands that Raft rejected, or that were withdrawn from the queue."""
        self.concluded(commands)
