"""Logs what the node was doing during a slow turn.

The loop itself records nothing. Like a sampling profiler, another thread samples the loop's stack several times per second, but
only once a turn is already slow. When the turn ends, one log line names the most frequent sample.

Invariant: a line names a function of Moot and a document, never a value. Frames of document code are not inspected.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from types import FrameType

from cluster.foundation.import_alias import PACKAGE
from cluster.foundation.logs import log_event
from cluster.foundation.session.operations import Operation
from cluster.ids import DocumentId
from cluster.shard.model.document import LiveDocument

LONG_TURN_MS = 500.0
"""Turns at least this long are logged. The sampling interval is shorter, so each is sampled at least once."""
LOGGED_EVERY_MS = 10_000.0
"""The minimum interval between log lines. Each line reports how many slow turns were suppressed since the previous one."""
_WORK = tuple(f"{PACKAGE}.{folder}." for folder in ("shard", "node"))
"""The packages whose functions identify the node's activity. `cluster.documents` is excluded because all of them call it."""
_GUARD = tuple(f"{PACKAGE}.node.watchdogs.{module}" for module in ("runaway_guard", "preemption"))
"""Excluded, because its signal handler is the first code to run after a long native call, and would be blamed for it."""
_log = logging.getLogger(__name__)


class SlowTurnProfiler:
    """A sampling profiler that logs slow turns. It must be created in the event loop's thread."""

    def __init__(self) -> None:
        self._loop_thread = threading.get_ident()
        self._began_ms: float | None = None
        self._seen: Counter[str] = Counter()
        self._unlogged = 0
        self._logged_ms = float("-inf")

    def begin(self, now_ms: float) -> None:
        """Record the start of a turn."""
        self._began_ms = now_ms

    def end(self, now_ms: float) -> None:
        """Record the end of a turn, and log it if it was slow."""
        began_ms = self._began_ms
        self._began_ms = None
        if began_ms is not None and now_ms - began_ms >= LONG_TURN_MS:
            self._report(now_ms, now_ms - began_ms)
        if self._seen:
            self._seen = Counter()

    def _report(self, now_ms: float, took_ms: float) -> None:
        if now_ms - self._logged_ms < LOGGED_EVERY_MS:
            self._unlogged += 1
            return
        what = self._seen.most_common(1)[0][0] if self._seen else "unknown work that could not be sampled"
        more = f" (earlier slow turns not logged: {self._unlogged})" if self._unlogged else ""
        _log.warning(
            "a turn blocked the node for %(took_ms)d ms: %(what)s%(more)s",
            log_event("long_turn", took_ms=round(took_ms), what=what, more=more),
        )
        self._logged_ms = now_ms
        self._unlogged = 0

    def look(self, now_ms: float) -> None:
        """Sample the loop's stack if the current turn is already slow. Called from another thread."""
        began_ms = self._began_ms
        if began_ms is not None and now_ms - began_ms >= LONG_TURN_MS / 4:
            # The loop's objects may be half built. Losing a sample is harmless, but the calling thread also resends heartbeats.
            with suppress(Exception):
                self._seen[doing(sys._current_frames().get(self._loop_thread))] += 1


def doing(frame: FrameType | None) -> str:
    """Describe a thread's activity by its innermost function in `_WORK` and the document that it is working on."""
    function = ""
    for each in _frames(frame):
        module = each.f_globals.get("__name__", "")
        if module.startswith(_WORK) and module not in _GUARD:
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
