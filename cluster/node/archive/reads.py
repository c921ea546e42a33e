"""Downloads archive objects for the node core and for admin calls.

Clients wait for these reads, so they run in their own threads and do not queue behind uploads (`cluster.node.archive.uploads`).
An unresponsive store can block these threads, but neither the node core nor shutdown waits for them. When the store recovers,
the threads skip reads that are no longer needed.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from typing import Any, Final

from cluster.errors import Unavailable
from cluster.foundation.frozen_heap import drop_frames
from cluster.node.archive.object_store import ObjectStore
from cluster.node.core.archiving.archiver import Archiver
from cluster.node.loop import NodeLoop
from cluster.shard.archive.objects import Download, ObjectReader

THREADS: Final = 8
"""The number of concurrent reads. A read spends almost all of its time waiting for the store."""
PATIENCE_S: Final = 4.0
"""The timeout of a read for an admin call, slightly below the timeout of the call itself."""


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
        loop.on_turn.append(self.begin)

    def begin(self) -> None:
        """Start the downloads that the node core has requested since the last call."""
        for download in self._archiver.take_downloads():
            self._put(partial(self._read, download))

    async def ask(self, question: Callable[[ObjectReader], Any]) -> Any:
        """Call a function with the archive in a thread. Propagates its exceptions, and raises Unavailable on timeout."""
        answer = self._event_loop.create_future()
        self._put(partial(self._call, question, answer))
        try:
            async with asyncio.timeout(PATIENCE_S):
                return await answer
        except TimeoutError:
            raise Unavailable("the archive did not respond in time") from None
        finally:
            del answer  # its error refers to this frame

    def _put(self, job: Callable[[], None]) -> None:
        if self._threads < THREADS:
            self._threads += 1
            threading.Thread(target=self._run, name=f"archive-read-{self._threads}", daemon=True).start()
        self._queue.put(job)

    def stop(self) -> None:
        """Stop the threads once they have drained the queue."""
        for _ in range(self._threads):
            self._queue.put(None)

    def _run(self) -> None:
        while (job := self._queue.get()) is not None:
            job()

    def _read(self, download: Download) -> None:
        if self._archiver.downloads.wants(download):
            store = self._store if download.cluster is None else self._store.of(download.cluster)
            content = _outcome(lambda: download.read(store))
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
    if answer.done():
        return  # the caller has timed out or was cancelled
    if isinstance(outcome, Exception):
        answer.set_exception(outcome)
    else:
        answer.set_result(outcome)
