"""Objects on their way to the store. The pump hands them out, its owner stores them and tells what came of it."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

from cluster.archive.names import CODE, FILES, IDENTITY, NODES
from cluster.archive.objects import Upload

RETRY_MS = 1_000.0
RETRY_MS_MAX = 60_000.0
EARLIER_CLUSTER = "an earlier cluster with the same nodes has its archive there: set another `archive`"


class _Waiting(NamedTuple):
    upload: Upload
    stored: Callable[[float], None]


class Uploads:
    """outgoing: what the owner takes and stores. trouble: why the store did not take the last object; empty if it did. ended:
    why nothing is shipped any more; empty while something may be. keeps_versions: the owner found out that the
    store keeps deleted objects as old versions. replaces: and that it replaces objects although it is asked not to.
    """

    def __init__(self) -> None:
        self.outgoing: list[Upload] = []
        self.trouble = ""
        self.ended = ""
        self.keeps_versions = self.replaces = False
        self._waiting: dict[str, _Waiting] = {}
        self._again: list[str] = []
        self._failures = 0
        self._now_ms = 0.0
        self.deadline_ms = math.inf
        """When the objects that failed are tried again."""
        self._paused = False
        self._in_doubt: set[str] = set()
        """Objects that were on their way at a pause. They may have arrived in the previous archive."""

    def pause(self) -> None:
        """It is unknown which archive the store is. Hand out only the objects that settle this, until `resume`."""
        self._paused = True
        self._in_doubt = self._waiting.keys() - {upload.name for upload in self.outgoing} - set(self._again)

    def resume(self) -> None:
        """Hand out all objects again."""
        self._paused = False

    def add(self, upload: Upload, stored: Callable[[float], None]) -> None:
        """Store an object. stored: called with the time when it has arrived."""
        self._waiting[upload.name] = _Waiting(upload, stored)
        self._in_doubt.discard(upload.name)
        self.outgoing.append(upload)

    def drop(self, folder: str) -> None:
        """Nobody needs the objects of this folder any more. Those that are on their way may arrive all the same."""
        for name in [name for name in self._waiting if name.startswith(folder)]:
            del self._waiting[name]
        self.outgoing = [upload for upload in self.outgoing if upload.name in self._waiting]
        self._again = [name for name in self._again if name in self._waiting]

    def take(self) -> list[Upload]:
        """What is to be stored now."""
        taken, self.outgoing = self.outgoing, []
        if self.ended:
            return []
        if self._paused:
            self.outgoing = [upload for upload in taken if not upload.name.startswith(NODES)]
            taken = [upload for upload in taken if upload.name.startswith(NODES)]
        return taken

    def stored(self, name: str, now_ms: float) -> None:
        """The store has the object, with these bytes."""
        self.trouble, self._failures = "", 0
        waiting = self._waiting.pop(name, None)
        if waiting is not None and name in self._in_doubt:
            self.add(*waiting)
        elif waiting is not None:
            waiting.stored(now_ms)

    def failed(self, name: str, why: str, now_ms: float) -> None:
        """The store did not take the object, or nobody knows whether it did. It is tried again."""
        if name not in self._waiting:
            return
        self.trouble = why
        self._in_doubt.discard(name)
        self._again.append(name)
        if self.deadline_ms == math.inf:
            self.deadline_ms = now_ms + min(RETRY_MS_MAX, RETRY_MS * 2**self._failures)
            self._failures = min(self._failures + 1, 16)

    def taken_by_another(self, name: str) -> None:
        """The store has other bytes under this name. So somebody else ships under the name of this node, and the archive would
        mix two pasts. Bundles and files have the same bytes whoever writes them, so the one in the store is damaged.
        """
        if name == IDENTITY:  # another node was first
            self.stored(name, self._now_ms)
            return
        if name.startswith((CODE, FILES)):
            self.failed(name, f"{name} is damaged in the store; delete it there, and it is stored again", self._now_ms)
            return
        if name.startswith(NODES):
            self.end(EARLIER_CLUSTER)
        else:
            self.end(f"{name} has other content, so a copy of this node's data directory is running: stop it")

    def end(self, why: str) -> None:
        """Ship nothing more in this process."""
        self.ended = why
        self._waiting.clear()
        self._again.clear()
        self.outgoing.clear()
        self.deadline_ms = math.inf

    def tick(self, now_ms: float) -> None:
        """Hand out again what failed."""
        self._now_ms = now_ms
        if now_ms >= self.deadline_ms:
            self.deadline_ms = math.inf
            self.outgoing += [self._waiting[name].upload for name in self._again]
            self._again.clear()
