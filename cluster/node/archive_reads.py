"""Reads the objects of the archive that the pump and operators want.

Clients wait for them. So they have threads of their own, and do not wait for what is being stored (`cluster.node.archiving`). A
store that hangs may keep these threads: neither the pump nor the end of the node waits for them. When it answers again, they
leave out what nobody waits for any more.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from typing import Any, Final

from cluster.archive.objects import Download, Objects
from cluster.core.archiving.archiver import Archiver
from cluster.errors import Unavailable
from cluster.node.loop import NodeLoop
from cluster.node.object_store import ObjectStore

THREADS: Final = 8
"""Objects that are read at a time. Almost all of the time goes by until the store answers."""
PATIENCE_S: Final = 4.0
"""Operators wait little longer for an answer of a node."""


class ArchiveReads:
    """archiver: that of the loop's pump. store: the folder of this cluster."""

    def __init__(self, loop: NodeLoop, archiver: Archiver, store: ObjectStore) -> None:
        self._loop = loop
        self._archiver = archiver
        self._store = store
        self._event_loop = asyncio.get_running_loop()
        self._queue: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._threads = 0
        loop.on_turn.append(self.begin)

    def begin(self) -> None:
        """Have everything read that the pump has asked for since the last call."""
        for download in self._archiver.take_downloads():
            self._put(partial(self._read, download))

    async def ask(self, question: Callable[[Objects], Any]) -> Any:
        """Call a function with the archive. Raises what that does, and Unavailable if it takes too long."""
        answer = self._event_loop.create_future()
        self._put(partial(self._call, question, answer))
        try:
            return await asyncio.wait_for(answer, PATIENCE_S)
        except TimeoutError:
            raise Unavailable("the archive does not answer") from None

    def _put(self, job: Callable[[], None]) -> None:
        if self._threads < THREADS:
            self._threads += 1
            threading.Thread(target=self._run, name=f"archive-read-{self._threads}", daemon=True).start()
        self._queue.put(job)

    def stop(self) -> None:
        """Read nothing more."""
        for _ in range(self._threads):
            self._queue.put(None)

    def _run(self) -> None:
        """What a thread does."""
        while (job := self._queue.get()) is not None:
            job()

    def _read(self, download: Download) -> None:
        if self._archiver.downloads.wants(download):
            store = self._store if download.cluster is None else self._store.of(download.cluster)
            content = _outcome(lambda: download.read(store))
            self._tell(self._answered, download, content)

    def _call(self, question: Callable[[Objects], Any], answer: asyncio.Future[Any]) -> None:
        if not answer.done():
            self._tell(_answer, answer, _outcome(lambda: question(self._store)))

    def _tell(self, told: Callable[..., None], *what: object) -> None:
        with contextlib.suppress(RuntimeError):  # the event loop has ended meanwhile
            self._event_loop.call_soon_threadsafe(told, *what)

    def _answered(self, download: Download, content: object) -> None:
        self._loop.on_stored(lambda now_ms: self._archiver.downloads.answered(download, content, now_ms))


def _outcome(work: Callable[[], object]) -> object:
    """What it returns, or the exception."""
    try:
        return work()
    except Exception as error:
        return error


def _answer(answer: asyncio.Future[Any], outcome: object) -> None:
    if answer.done():
        return  # nobody waits any more
    if isinstance(outcome, Exception):
        answer.set_exception(outcome)
    else:
        answer.set_result(outcome)
