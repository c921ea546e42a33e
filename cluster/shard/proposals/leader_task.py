"""What a leader does for its documents unasked. Each duty is a file, and a member of `LEADER_TASKS` (`leader_tasks.py`).

A duty keeps nothing that matters: the state of the documents says what is to be done, and an index on disk names those that are
not in memory. Its commands change nothing unless their document still waits for them. So a new leader begins again from there,
and two leaders may propose the same.
"""

from __future__ import annotations

import math
from typing import Self

from cluster.empty import NO_ITEMS
from cluster.ids import Term
from cluster.session.operations import Cause, Delta, Operation, Reply
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.persistence.cache import DocumentCache


class LeaderTask:
    """Exists while this replica leads, once a document needs it.

    operations, grants: what is for the leaders of other documents, and credit for what they have sent. The pump takes both, and
        passes on what they answer (`cluster.core.clients.document_streams`).
    causes: what the commands of the last `take` depend on (`cluster.shard.model.causes`).
    """

    __slots__ = ("_cache", "causes", "grants", "operations")

    def __init__(self, cache: DocumentCache) -> None:
        self._cache = cache
        self.operations: list[Operation] = NO_ITEMS
        self.causes: list[Cause] = NO_ITEMS
        self.grants: list[tuple[int, int]] = NO_ITEMS

    @classmethod
    def begin(cls, cache: DocumentCache, term: Term) -> Self:
        """For the leader of this term."""
        return cls(cache)

    @staticmethod
    def concerns(live: LiveDocument) -> bool:
        """Whether this document needs it. Cheap: asked after every change."""
        return False

    @staticmethod
    def waits(cache: DocumentCache) -> bool:
        """Whether other documents need it. Asked once, before the leader's first turn writes anything."""
        return False

    @property
    def at_rest(self) -> bool:
        """Whether `take` has nothing to do until a document changes."""
        return False

    @property
    def urgent(self) -> bool:
        """Whether `take` has something to do now."""
        return False

    @property
    def deadline_ms(self) -> float:
        """When `take` has something to do, by this node's clock."""
        return math.inf

    def changed(self, live: LiveDocument) -> None:
        """A document was loaded, or changed by a command."""

    def take(self, now_ms: float, time_ms: int) -> list[LogCommand]:
        """Commands to propose now. time_ms: the shard's time. Called before the turn writes anything: the index on disk then
        covers everything that was saved.
        """
        return []

    def arrived(self, events: list[Reply | Delta], now_ms: float) -> None:
        """Answers of the leaders of other documents."""

    def concluded(self, commands: list[LogCommand]) -> None:
        """These commands were applied. Some may be of others."""

    def refused(self, commands: list[LogCommand], now_ms: float) -> None:
        """Raft refused these commands."""
        self.concluded(commands)
