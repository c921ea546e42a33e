"""Downloads archive objects for the node core and for admin calls.

Clients wait for these reads, so they run in their own threads and do not queue behind uploads (`cluster.node.archive.uploads`).
An unresponsive store can block these threads, but neither the node core nor shutdown waits for them. When the store recovers,
the threads skip reads that are no longer needed.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections import Counter
from collections.abc import Callable, Hashable
from functools import partial
from queue import SimpleQueue
from typing import Any, Final, NamedTuple

from cluster.errors import Unavailable
from cluster.foundation.frozen_heap import drop_frames
from cluster.node.archive.object_store import ObjectStore
from cluster.node.core.archiving.archiver import Archiver
from cluster.node.loop import NodeLoop
from cluster.shard.archive.objects import Download, ObjectReader

THREADS: Final = 8
"""The number of concurrent reads. A read spends almost all of its time waiting for the store."""
COPIES_MAX: Final = 2
"""The number of concurrent reads of one object. A second one overtakes one that hangs; more would only share a slow link."""
PATIENCE_S: Final = 4.0
"""The timeout of a read for an admin call, slightly below the timeout of the call itself."""
LATE_KEPT_S: Final = 600.0
"""How long a read that has timed out stays available to a repetition of its call."""


class _LateRead(NamedTuple):
    """A read that has outlasted its admin call, and the timer that discards it."""

    answer: asyncio.Future[Any]
    expiry: asyncio.TimerHandle


class ArchiveReads:
    """A thread pool that reads from the archive.

    archiver: the node core's archiver.
    store: this cluster's directory in the archive.
    """

    def __init__(self, loop: NodeLoop, archiver: Archiver, store: ObjectStore) -> None:
        self._loop = loop
        self._archiver = archiver
        self._store = store
        self._event_loop = asyncio.get_running_loop()
        self._queue: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._threads = 0
        self._reading: Counter[tuple[str | None, str]] = Counter()
        self._lock = threading.Lock()
        """Guards `_reading`, which counts the running downloads by cluster and name."""
        self._late: dict[Hashable, _LateRead] = {}
        """By question, the oldest first."""
        loop.on_turn.append(self.begin)

    def begin(self) -> None:
        """Start the downloads that the node core has requested since the last call."""
        for download in self._archiver.take_downloads():
            self._put(partial(self._read, download))

    async def ask(self, question: Callable[[ObjectReader], Any]) -> Any:
        """Call a function with the archive in a thread. Propagates its exceptions, and raises Unavailable on timeout.

        The read continues after a timeout, and an equal question gets its result, so that retries succeed over a slow link.
        """
        key = (question.func, question.args, *question.keywords.items()) if isinstance(question, partial) else question
        if key in self._late:
            answer = self._late[key].answer
        else:
            answer = self._event_loop.create_future()
            self._put(partial(self._call, question, answer))
        await asyncio.wait([answer], timeout=PATIENCE_S)
        if not answer.done() or answer.cancelled():
            self._keep(key, answer)
            raise Unavailable("the archive did not respond in time")

        outcome = answer.result()
        if not isinstance(outcome, Exception):
            return outcome
        self._forget(key)
        try:
            raise outcome
        finally:
            del answer, outcome  # the error refers to this frame

    def _keep(self, key: Hashable, answer: asyncio.Future[Any]) -> None:
        if key in self._late or answer.cancelled():
            return
        if len(self._late) == THREADS:
            self._forget(next(iter(self._late)))
        self._late[key] = _LateRead(answer, self._event_loop.call_later(LATE_KEPT_S, self._forget, key))

    def _forget(self, key: Hashable) -> None:
        if (late := self._late.pop(key, None)) is not None:
            late.answer.cancel()
            late.expiry.cancel()

    def _put(self, job: Callable[[], None]) -> None:
        if self._threads < THREADS:
            self._threads += 1
            threading.Thread(target=self._run, name=f"archive-read-{self._threads}", daemon=True).start()
        self._queue.put(job)

    def stop(self) -> None:
        """Stop the threads once they have drained the queue."""
        for key in list(self._late):
            self._forget(key)
        for _ in range(self._threads):
            self._queue.put(None)

    def _run(self) -> None:
        while (job := self._queue.get()) is not None:
            job()

    def _read(self, download: Download) -> None:
        key = (download.cluster, download.name)
        with self._lock:
            if self._reading[key] == COPIES_MAX or not self._archiver.downloads.wants(download):
                return  # a running read delivers its result to all current waiters
            self._reading[key] += 1
        store = self._store if download.cluster is None else self._store.of(download.cluster)
        content = _outcome(lambda: download.read(store))
        with self._lock:
            self._reading -= Counter([key])
        self._tell(self._deliver_result, download, content)

    def _call(self, question: Callable[[ObjectReader], Any], answer: asyncio.Future[Any]) -> None:
        if not answer.done():
            self._tell(_answer, answer, _outcome(lambda: question(self._store)))

    def _tell(self, callback: Callable[..., None], *what: object) -> None:
        with contextlib.suppress(RuntimeError):  # the event loop has been closed
            self._event_loop.call_soon_threadsafe(callback, *what)

    def _deliver_result(self, download: Download, content: object) -> None:
        self._loop.on_stored(lambda now_ms: self._archiver.downloads.deliver(download, content, now_ms))


def _outcome(work: Callable[[], object]) -> object:
    """Return the result of `work`, or the exception that it raises, without its frames."""
    try:
        return work()
    except Exception as error:
        drop_frames(error)
        return error


def _answer(answer: asyncio.Future[Any], outcome: object) -> None:
    if not answer.done():
        answer.set_result(outcome)
