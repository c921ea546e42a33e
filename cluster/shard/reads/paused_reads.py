"""Runs the gates, policies and views of a shard in fibers, and finishes those that pause (`cluster.shard.preemption`).

A paused read makes its document busy, although the document lacks no entry. Its caller queues itself as the document's first
task (`ReadScheduler.defer_first`). When the run ends, that task is called at once, and gets the result if it repeats the call.

Invariant: a result is used only in the turn in which its run ends, and before anything else uses the document. It is not
used if its viewer has lost a verdict meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from cluster.documents.fibers import FIBERS, Paused, pausable
from cluster.documents.meter import METER
from cluster.documents.paused_work import PAUSED_WORK
from cluster.errors import ClusterError
from cluster.errors.not_ready import DocumentBusy
from cluster.errors.obstacles import Obstacle
from cluster.ids import Principal
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import LiveDocument
from cluster.shard.scheduling.busy import BusyRead

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

T = TypeVar("T")

LARGE_BYTES: Final = 256 * 1024
"""Building the view of a document this large takes tens of milliseconds, even if no author code runs."""


class ReadPaused(DocumentBusy):
    """Raised to the caller whose own work has made a document busy."""

    reason = DocumentBusy.reason
    obstacle = Obstacle.OWN_RUN


@pausable
def read_only(function: Callable[..., T], arguments: tuple[Any, ...]) -> T:
    """Call a function that reads one document, and changes only what is cached for that document."""
    return function(*arguments)


class PausedReads:
    """The fibers of one shard's reads. Without a replica, nothing pauses."""

    __slots__ = ("_finished", "replica")

    def __init__(self) -> None:
        self.replica: ShardReplica | None = None
        self._finished: BusyRead | None = None
        """The read whose task is being called, until the task has taken its result."""

    def run(self, live: LiveDocument, who: Principal, function: Callable[..., T], *arguments: Any) -> T:
        """Return the result of `read_only` work for a viewer. Raises its errors, or ReadPaused."""
        finished = self._finished
        if finished is not None and finished.call == (function, arguments):
            self._finished = None
            return cast(T, finished.fiber.outcome())

        replica = self.replica
        if replica is None or not FIBERS.enabled or PAUSED_WORK.is_finishing or not _may_pause(replica, live):
            return function(*arguments)

        scheduler = replica.services.scheduler
        began_ms = scheduler.clock()
        try:
            return cast(T, FIBERS.run(read_only, function, arguments))
        except Paused as paused:
            spent_ms = scheduler.charged_ms(scheduler.clock() - began_ms)
            busy = BusyRead(live, paused.fiber, replica.id, spent_ms, who, (function, arguments))
        replica.cache.begin_pause(busy)
        replica.fanout.defer_round(live.id)
        raise ReadPaused(live.id)

    def resume(self, busy: BusyRead, slices: int) -> bool:
        """Run a paused read for some time slices, and return whether it has finished."""
        assert self.replica is not None, "only the reads of a replica pause"
        scheduler = self.replica.services.scheduler
        work = self.replica.fanout.work
        began_s = work.clock()
        began_ms = scheduler.clock()
        exhaustions = METER.exhaustions
        finished = busy.resume(slices)
        busy.spent_ms += scheduler.charged_ms(scheduler.clock() - began_ms)
        busy.exhausted |= METER.exhaustions != exhaustions
        work.read(began_s, busy.id, str(busy.who))
        if not finished:
            work.count_pause(busy.id, busy.channel)
        return finished

    def finish(self, busy: BusyRead, turn: ReadyBuilder) -> None:
        """Return a document to use once its read has finished, and call the read's task."""
        assert self.replica is not None, "only the reads of a replica pause"
        self.replica.cache.end_run(busy)
        self.replica.applier.report_read_failures(busy.live, busy.who)
        if all(who != busy.who for who, _ in busy.withdrawn):
            self._finished = busy
        try:
            self.replica.fanout.reads.end_pause(busy, turn)
        finally:
            self._finished = None
        with suppress(ClusterError):  # if the result was not taken, its viewer has left or repeats the work
            busy.fiber.outcome()


def _may_pause(replica: ShardReplica, live: LiveDocument) -> bool:
    """Return whether a read can be slow, and may make its document busy."""
    if live.instance is None:  # it was deleted while its round was deferred, so its viewers are refused
        return False
    if not live.instance.reads_run_code and live.weighed_bytes < LARGE_BYTES:
        return False
    cache = replica.cache
    # An entry that concerns all documents would otherwise wait for as long as reads overlap.
    if any(busy.blocks_apply for busy in cache.unready.busy.values()):
        return False
    return cache.documents.get(live.id) is live and cache.unready.may_pause(live)
