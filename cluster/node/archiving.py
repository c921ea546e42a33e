"""Stores what the pump ships in the archive, from a thread.

A store may be slow or away, and a disk may hang for ever. Nobody waits for it: no turn, no start and no stop of the node. So
the thread is a daemon, and the pump hears of a failure even if the thread does not come back.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import threading
import time
from queue import SimpleQueue
from typing import Final

from cluster.archive.names import IDENTITY
from cluster.archive.objects import Upload
from cluster.core.archiving.archiver import Archiver
from cluster.errors import ClusterError, Unavailable
from cluster.logs import log_event
from cluster.node.loop import NodeLoop
from cluster.node.object_store import Created, ObjectStore

ARCHIVE_PROTOCOL_VERSION: Final = 2
"""The first protocol version whose nodes understand how far the archive is."""
LOOK_EVERY_S: Final = 24 * 3600.0
"""How often a node looks what the store does with deleted objects: somebody may change the bucket."""
PATIENCE_S: Final = 180.0
"""The client of a store answers or fails sooner. Only a folder on a disk that hangs does neither."""
_log = logging.getLogger(__name__)

Outcome = Created | Exception


class Archiving:
    """archiver: that of the loop's pump. store: the folder of this cluster. deletes: whether anything is ever deleted there."""

    def __init__(self, loop: NodeLoop, archiver: Archiver, store: ObjectStore, *, deletes: bool = False) -> None:
        self._loop = loop
        self._archiver = archiver
        self.store = store
        self._event_loop = asyncio.get_running_loop()
        self._queue: SimpleQueue[Upload | None] = SimpleQueue()
        self._queued: set[str] = set()
        """Names of the objects that the thread has."""
        self._awaited: set[str] = set()
        """Names of those that the pump waits for. It has given up the others."""
        self._patience: asyncio.TimerHandle | None = None
        self._keys_checked = False
        self._looks_at_s = 0.0 if deletes else math.inf
        """When to look again what the store does with deleted objects."""
        self._checked = False
        self._end_logged = False
        loop.on_turn.append(self.begin)
        threading.Thread(target=self._run, name="archive", daemon=True).start()

    def begin(self) -> None:
        """Have everything stored that the pump has shipped since the last call."""
        self._log_end()
        for upload in self._archiver.take_uploads():
            self._awaited.add(upload.name)
            if upload.name not in self._queued:
                self._queued.add(upload.name)
                self._queue.put(upload)
            if self._patience is None:
                self._be_patient()

    def stop(self) -> None:
        """Store nothing more. What is on its way may arrive or not: the next start does not count on it."""
        if self._patience is not None:
            self._patience.cancel()
        self._queue.put(None)

    # -- in the event loop -------------------------------------------------------------------------------------------

    def _answered(self, name: str, outcome: Outcome) -> None:
        self._queued.discard(name)
        if name in self._awaited:
            self._awaited.discard(name)
            self._tell(name, outcome)
        if self._patience is not None:
            self._patience.cancel()
            self._patience = None
        if self._awaited:
            self._be_patient()

    def _be_patient(self) -> None:
        self._patience = self._event_loop.call_later(PATIENCE_S, self._give_up)

    def _give_up(self) -> None:
        self._patience = None
        given_up, self._awaited = self._awaited, set()
        for name in given_up:
            self._tell(name, Unavailable(f"no answer for {PATIENCE_S:.0f} s"))

    def _tell(self, name: str, outcome: Outcome) -> None:
        """Tell the pump, and the log if the store begins or ends to fail."""
        uploads = self._archiver.uploads
        failed = bool(uploads.trouble)

        def answer(now_ms: float) -> None:
            if isinstance(outcome, Exception):
                uploads.failed(name, str(outcome), now_ms)
            elif outcome is Created.OTHER:
                uploads.taken_by_another(name)
            else:
                uploads.stored(name, now_ms)

        self._loop.on_stored(answer)
        if uploads.ended:
            self._log_end()
        elif uploads.trouble and not failed:
            bug = outcome if isinstance(outcome, Exception) and not isinstance(outcome, ClusterError) else None
            _log.warning(
                "the archive takes nothing; it is tried again and again: %(trouble)s",
                log_event("archive_fails", trouble=uploads.trouble),
                exc_info=bug,
            )
        elif failed and not uploads.trouble:
            _log.info("the archive takes objects again", log_event("archive_works"))

    def _log_end(self) -> None:
        """Log once that the pump ships nothing more, and stop waiting for the store."""
        if (ended := self._archiver.uploads.ended) and not self._end_logged:
            self._end_logged = True
            self._awaited.clear()
            _log.error("this node archives nothing any more: %(ended)s", log_event("archive_ended", ended=ended))

    # -- in the thread -----------------------------------------------------------------------------------------------

    def _run(self) -> None:
        while (upload := self._queue.get()) is not None:
            outcome: Outcome
            try:
                outcome = self._create(upload)
            except Exception as error:
                outcome = error
            with contextlib.suppress(RuntimeError):  # the event loop has ended meanwhile
                self._event_loop.call_soon_threadsafe(self._answered, upload.name, outcome)
            if isinstance(outcome, Created) and time.monotonic() >= self._looks_at_s:
                self._looks_at_s = time.monotonic() + LOOK_EVERY_S
                with contextlib.suppress(Exception):  # nobody knows, as before; without this thread nothing is stored
                    self._archiver.uploads.keeps_versions = self.store.keeps_versions()

    def _create(self, upload: Upload) -> Created:
        if not self._keys_checked or upload.name == IDENTITY:  # an archive that was emptied has lost its `key` too
            self.store.check_keys()
            self._keys_checked = True
        body = upload.encode()
        created = self.store.create(upload.name, body)
        if created is Created.NEW and not self._checked:
            self._check(upload.name, body)
        return created

    def _check(self, name: str, body: bytes) -> None:
        """Store the first object of a process again. Some services ignore that it may be created only."""
        with contextlib.suppress(Unavailable):
            again = self.store.create(name, body)
            self._checked = True
            if again is Created.NEW:
                self._archiver.uploads.replaces = True
                _log.warning(
                    "the archive's store replaces objects although it is asked not to: if a data directory is ever copied, "
                    "two nodes destroy what the other one has archived. Use a service that knows conditional writes "
                    "(If-None-Match)",
                    log_event("archive_replaces_objects"),
                )
