"""The leader task that holds reads, watches and reports of reads until the renewal of their document is applied.

A leader that crashes takes its unlogged renewals with it, so it must not answer before then (`Lifetime.survives_failover`).

Invariant: no operation waits here for more than `WAIT_MS`. A full disk or a lost quorum must not make documents unreadable.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.errors import ClusterError, Unavailable
from cluster.errors.obstacles import Obstacle
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import Name
from cluster.shard.messages.ready import ReadyBuilder, StreamKey
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.lifetime import Lifetime
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.damage import Damage
from cluster.shard.proposals.leader_task import LeaderTask, Occasion
from cluster.shard.refusals import refuse
from cluster.shard.waiting.table import WaitingTable
from cluster.shard.waiting.unlogged_reads import UnloggedReads
from cluster.shard.waiting.watches import Waiting

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

WAIT_MS: Final = 1_000.0
WAITING_MAX: Final = 16_384
"""The maximum number of operations per shard that wait for renewals. Further ones fare as if their wait had timed out."""


class _Wait(NamedTuple):
    """The wait for one document's renewal.

    lifetime: the lifetime that the renewal replaces.
    """

    lifetime: Lifetime | None
    deadline_ms: float


class RenewalWaits(LeaderTask):
    """The operations of one shard that wait for a renewal, which `Alarms` proposes.

    retry: requeues operations whose wait is over.
    """

    __slots__ = ("_retry", "_unlogged", "_waiting", "_waits")

    occasion = Occasion.APPLIED

    def __init__(
        self,
        cache: DocumentCache,
        damage: Damage,
        waiting: WaitingTable,
        unlogged: UnloggedReads,
        retry: Callable[[list[Waiting]], None],
    ) -> None:
        super().__init__(cache, damage)
        self._waiting = waiting.row(Obstacle.RENEWAL)
        self._unlogged = unlogged
        self._retry = retry
        self._waits: dict[Name, _Wait] = {}
        """Ordered by deadline."""

    @classmethod
    def begin(cls, replica: ShardReplica) -> RenewalWaits:
        """See LeaderTask."""
        reader = replica.reader
        return cls(replica.cache, replica.damage, reader.waiting, reader.unlogged, replica.request_tracker.retry)

    def wait(self, stream: StreamKey, operation: Operation, now_ms: float, time_ms: int, turn: ReadyBuilder) -> None:
        """Queue an operation until its document's lifetime changes."""
        name = (operation.space, operation.key)
        if self._waiting.is_full(WAITING_MAX):
            self._give_up([(stream, operation)], time_ms, turn)
            return
        self._waiting.add(stream, operation)
        if name not in self._waits:
            live = self._cache.peek_metadata(*name)
            self._waits[name] = _Wait(None if live is None else live.lifetime, now_ms + WAIT_MS)

    @property
    def tracked(self) -> tuple[Collection[Name], ...]:
        """See LeaderTask."""
        return (self._waits,)

    @property
    def at_rest(self) -> bool:
        """See LeaderTask."""
        return not self._waits

    @property
    def awaited(self) -> bool:
        """See LeaderTask."""
        return bool(self._waiting)

    @property
    def step_ms(self) -> float:
        """See LeaderTask."""
        return next((wait.deadline_ms for wait in self._waits.values()), math.inf)

    def on_change(self, live: LiveDocument, turn: ReadyBuilder) -> None:
        """Retry the operations of a document whose lifetime has changed."""
        wait = self._waits.get(live.id)
        if wait is not None and wait.lifetime != live.lifetime:
            del self._waits[live.id]
            self._retry(self._waiting.release([live.id]))

    def step(self, now_ms: float, time_ms: int, turn: ReadyBuilder) -> None:
        """End the waits that have timed out."""
        while self.step_ms <= now_ms:
            name = next(iter(self._waits))
            del self._waits[name]
            self._give_up(self._waiting.release([name]), time_ms, turn)

    def _give_up(self, waited: list[Waiting], time_ms: int, turn: ReadyBuilder) -> None:
        """Leave the renewal to a node's reports: a report fails, and a read or watch of an unlogged document does not wait."""
        uses = []
        for stream, operation in waited:
            if operation.kind == Kind.RENEW:
                refuse(stream, operation, Unavailable("the renewal is not logged yet"), turn)
            else:
                self._unlogged.add((operation.space, operation.key), time_ms)
                uses.append((stream, operation))
        self._retry(uses)

    def end(self, error: ClusterError, leader: str, turn: ReadyBuilder) -> list[Waiting]:
        """See LeaderTask."""
        return self._waiting.release_all()


def await_renewals(replica: ShardReplica, waiting: list[Waiting], turn: ReadyBuilder) -> None:
    """Queue operations that need a renewal. Only a leader that may propose sets them aside."""
    task = replica.leader_tasks.get(RenewalWaits)
    now_ms = replica.services.scheduler.clock()
    for stream, operation in waiting:
        task.wait(stream, operation, now_ms, replica.reader.time_ms, turn)
