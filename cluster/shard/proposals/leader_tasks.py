"""The set of background tasks that a leader is currently running.

Most shards need only some tasks. A task starts when a document first needs it, so unused tasks cost nothing.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final, TypeVar

from cluster.ids import Term
from cluster.shard.model.causes import newest
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.proposals.alarms import Alarms
from cluster.shard.proposals.leader_task import LeaderTask
from cluster.shard.proposals.links import Links
from cluster.shard.proposals.outbox_relay import OutboxRelay
from cluster.shard.scheduling.permits import Job

LEADER_TASKS: Final[tuple[type[LeaderTask], ...]] = (Alarms, Links, OutboxRelay)
"""All task types, in the order in which their commands are proposed."""

D = TypeVar("D", bound=LeaderTask)


class LeaderTasks:
    """The background tasks that one shard's leader is running, which always include `Alarms`.

    It exists while `RequestTracker.led_term` is set.
    """

    __slots__ = ("_cache", "_held", "_metadata", "_term", "alarms")

    def __init__(self, cache: DocumentCache, term: Term, metadata: MetadataCache, alarms: Alarms) -> None:
        self._metadata = metadata
        self._cache = cache
        self._term = term
        self.alarms = alarms
        self._held: tuple[LeaderTask, ...] = (alarms,)
        """A tuple, because a dictionary would take four times the memory in each of thousands of shards."""

    def __iter__(self) -> Iterator[LeaderTask]:
        return iter(self._held)

    def find(self, kind: type[D]) -> D | None:
        """Return the task of this type, or None if no document has needed it."""
        for leader_task in self._held:
            if isinstance(leader_task, kind):
                return leader_task
        return None

    def begin(self, *kinds: type[LeaderTask]) -> None:
        """Start or restart tasks of these types."""
        begun = [kind.begin(self._cache, self._term, self._metadata) for kind in kinds]
        held = [*begun, *[leader_task for leader_task in self._held if not isinstance(leader_task, kinds)]]
        self._held = tuple(leader_task for kind in LEADER_TASKS for leader_task in held if isinstance(leader_task, kind))

    def begin_waiting(self) -> None:
        """Start the tasks that existing documents need, including those on disk. Call this before the turn writes anything."""
        self.begin(*[kind for kind in LEADER_TASKS if self.find(kind) is None and kind.waits(self._cache)])

    def changed(self, live: LiveDocument) -> None:
        """Notify the tasks of a document that was loaded or changed, starting any task that it needs."""
        for kind in LEADER_TASKS:
            if kind.concerns(live) and self.find(kind) is None:
                self.begin(kind)
        for leader_task in self._held:
            leader_task.changed(live)

    @property
    def at_rest(self) -> bool:
        """Whether no document has pending work other than alarms. It is read after every event, so it must be cheap."""
        return len(self._held) == 1 and self.alarms.at_rest

    @property
    def urgent(self) -> bool:
        """Whether `take` has work to do now."""
        for leader_task in self._held:  # noqa: SIM110 - runs after every event, and `any` takes three times as long
            if leader_task.urgent:
                return True
        return False

    @property
    def deadline_ms(self) -> float:
        """When `take` next has work to do, by this node's clock."""
        earliest_ms = math.inf
        for leader_task in self._held:
            if (deadline_ms := leader_task.deadline_ms) < earliest_ms:
                earliest_ms = deadline_ms
        return earliest_ms

    def take(self, now_ms: float, time_ms: int) -> list[Job]:
        """See `LeaderTask.take`."""
        jobs: list[Job] = []
        for leader_task in self._held:
            if commands := leader_task.take(now_ms, time_ms):
                causes = newest(leader_task.causes)
                jobs += [Job(command, 0, causes) for command in commands]
        return jobs
