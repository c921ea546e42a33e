"""The queue of uploads to the object store. The node core emits the requests, and its caller performs the I/O."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

from cluster.shard.archive.names import CODE, ERASED, FILES, HINTS, IDENTITY, NODES
from cluster.shard.archive.objects import Upload

RETRY_MS = 1_000.0
RETRY_MS_MAX = 60_000.0
EARLIER_CLUSTER = "the archive belongs to an earlier cluster with the same nodes: set a different `archive`"


class _QueuedUpload(NamedTuple):
    upload: Upload
    stored: Callable[[float], None]


class Uploads:
    """A queue of uploads to the object store that retries failures with exponential backoff.

    outgoing: the uploads that the I/O layer has not collected yet.
    trouble: the error of the last upload; empty if it succeeded.
    ended: the reason why archiving has stopped; empty while archiving continues.
    on_other_registration: called if the store has different bytes under this node's name in `nodes/`.
    """

    def __init__(self) -> None:
        self.outgoing: list[Upload] = []
        self.trouble = ""
        self.ended = ""
        self.on_other_registration: Callable[[], None] = lambda: self.end(EARLIER_CLUSTER)
        self._waiting: dict[str, _QueuedUpload] = {}
        self._again: list[str] = []
        self._failures = 0
        self._now_ms = 0.0
        self.deadline_ms = math.inf
        """When to retry the failed uploads."""
        self._paused = False
        self._in_doubt: set[str] = set()
        """The uploads that were in flight at a `pause`. They may have gone to the previous archive."""

    def pause(self) -> None:
        """Hold back all uploads until `resume`, except those that identify the archive."""
        self._paused = True
        self._in_doubt = self._waiting.keys() - {upload.name for upload in self.outgoing} - set(self._again)

    def resume(self) -> None:
        """Release the uploads that `pause` held back."""
        self._paused = False

    def add(self, upload: Upload, stored: Callable[[float], None]) -> None:
        """Queue an upload. `stored` is called with the current time once it has succeeded."""
        self._waiting[upload.name] = _QueuedUpload(upload, stored)
        self._in_doubt.discard(upload.name)
        self.outgoing.append(upload)

    def drop(self, folder: str) -> None:
        """Cancel the uploads under a prefix. Those in flight may still complete."""
        for name in [name for name in self._waiting if name.startswith(folder)]:
            del self._waiting[name]
        self.outgoing = [upload for upload in self.outgoing if upload.name in self._waiting]
        self._again = [name for name in self._again if name in self._waiting]

    def take(self) -> list[Upload]:
        """Remove and return the uploads to execute now."""
        taken = self.outgoing
        self.outgoing = []
        if self.ended:
            return []
        if self._paused:
            self.outgoing = [upload for upload in taken if not upload.name.startswith(NODES)]
            taken = [upload for upload in taken if upload.name.startswith(NODES)]
        return taken

    def on_stored(self, name: str, now_ms: float) -> None:
        """Handle a successful upload."""
        self.trouble = ""
        self._failures = 0
        waiting = self._waiting.pop(name, None)
        if waiting is not None and name in self._in_doubt:
            self.add(*waiting)
        elif waiting is not None:
            waiting.stored(now_ms)

    def on_failed(self, name: str, why: str, now_ms: float) -> None:
        """Schedule a retry of an upload that failed or whose outcome is unknown."""
        if name not in self._waiting:
            return
        self.trouble = why
        self._in_doubt.discard(name)
        self._again.append(name)
        if self.deadline_ms == math.inf:
            self.deadline_ms = now_ms + min(RETRY_MS_MAX, RETRY_MS * 2**self._failures)
            self._failures = min(self._failures + 1, 16)

    def retry_soon(self, now_ms: float) -> None:
        """Shorten the current backoff, if any, to the first one."""
        if self._again:
            self.deadline_ms = min(self.deadline_ms, now_ms + RETRY_MS)

    def on_corrupt(self, name: str, now_ms: float) -> None:
        """Schedule a retry of an upload whose name belongs to a corrupt object, which the operator must delete."""
        self.on_failed(name, f"{name} is damaged in the store; delete it, and the node will upload it again", now_ms)

    def taken_by_another(self, name: str) -> None:
        """Handle a name that already exists in the store with different bytes.

        Usually another process is shipping under this node's name, and continuing would mix two histories. Bundles, files,
        markers and hints have the same bytes from every writer, so for them the stored object must be corrupt.
        """
        if name == IDENTITY:  # another node won the race
            self.on_stored(name, self._now_ms)
        elif name.startswith((ERASED, HINTS)):
            # Retrying would block the log of every shard. A hint is never read, and a marker follows its log object, which has
            # the erasure too. A restore that does need a corrupt marker fails.
            self.on_stored(name, self._now_ms)
        elif name.startswith((CODE, FILES)):
            self.on_corrupt(name, self._now_ms)
        elif name.startswith(NODES):
            self.on_other_registration()
        else:
            self.end(
                f"{name} already exists with different content, so a copy of this node's data directory is running: stop it"
            )

    def end(self, why: str) -> None:
        """Stop archiving for the lifetime of this process."""
        self.ended = why
        self._waiting.clear()
        self._again.clear()
        self.outgoing.clear()
        self.deadline_ms = math.inf

    def tick(self, now_ms: float) -> None:
        """Queue the failed uploads again when their backoff has expired."""
        self._now_ms = now_ms
        if now_ms >= self.deadline_ms:
            self.deadline_ms = math.inf
            self.outgoing += [self._waiting[name].upload for name in self._again if name in self._waiting]
            self._again.clear()
