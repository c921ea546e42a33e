"""Logs what the node did in a turn that took long.

Nothing is recorded while the loop works. Another thread looks at the loop's stack some times a second, as a sampling profiler
does, and only in a turn that is already long. When such a turn ends, one line names what was seen most often.

Invariant: a line names functions of Moot and a document, never a value. Frames of authors' code are not looked into.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from types import FrameType

from cluster.ids import DocumentId
from cluster.logs import log_event
from cluster.other_name import PACKAGE
from cluster.session.operations import Operation
from cluster.shard.model.document import LiveDocument

LONG_TURN_MS = 500.0
"""A longer turn is logged. It is seen at least once, because the thread looks more often."""
LOGGED_EVERY_MS = 10_000.0
"""At most one line in this time. It says how many long turns had none since the last one."""
_WORK = tuple(f"{PACKAGE}.{folder}." for folder in ("shard", "core", "storage", "node"))
"""The modules whose functions say what a node does. Those of `cluster.documents` work for all of them."""
_log = logging.getLogger(__name__)


class LongTurns:
    """Made in the thread of the loop."""

    def __init__(self) -> None:
        self._loop_thread = threading.get_ident()
        self._began_ms: float | None = None
        self._seen: Counter[str] = Counter()
        self._unlogged = 0
        self._logged_ms = float("-inf")

    def begin(self, now_ms: float) -> None:
        """A turn begins."""
        self._began_ms = now_ms

    def end(self, now_ms: float) -> None:
        """The turn ends. Log it if it was long."""
        began_ms, self._began_ms = self._began_ms, None
        if began_ms is not None and now_ms - began_ms >= LONG_TURN_MS:
            self._report(now_ms, now_ms - began_ms)
        if self._seen:
            self._seen = Counter()

    def _report(self, now_ms: float, took_ms: float) -> None:
        if now_ms - self._logged_ms < LOGGED_EVERY_MS:
            self._unlogged += 1
            return
        what = self._seen.most_common(1)[0][0] if self._seen else "something that no other thread could watch"
        more = f" (long turns since the last such line: {self._unlogged})" if self._unlogged else ""
        _log.warning(
            "a turn took %(took_ms)d ms, in which the node served nobody else: %(what)s%(more)s",
            log_event("long_turn", took_ms=round(took_ms), what=what, more=more),
        )
        self._logged_ms = now_ms
        self._unlogged = 0

    def look(self, now_ms: float) -> None:
        """Another thread: note what the loop does, if its turn is already long."""
        began_ms = self._began_ms
        if began_ms is not None and now_ms - began_ms >= LONG_TURN_MS / 4:
            self._seen[doing(sys._current_frames().get(self._loop_thread))] += 1


def doing(frame: FrameType | None) -> str:
    """What a thread does: the innermost function that says so, and the document that it works on."""
    function = ""
    for each in _frames(frame):
        if each.f_globals.get("__name__", "").startswith(_WORK):
            function = function or each.f_code.co_qualname
            document = _document(each)
            if document is not None:
                return f"{function} of {document}"
    return function or "work outside of Moot"


def _frames(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _document(frame: FrameType) -> DocumentId | None:
    for value in list(frame.f_locals.values()):
        if isinstance(value, LiveDocument):
            return value.id
        if isinstance(value, Operation):
            return DocumentId(value.space, value.key)
        if isinstance(value, DocumentId):
            return value
    return None
