"""Distinguishes code that a timeline has forgotten from code whose deployment has not reached this node.

A document gets its code only after the deployment has committed. A linearizable read of the system document that starts after a
leader has met the code therefore returns a metadata version that includes the deployment.
"""

from __future__ import annotations

import math
from typing import Final

import msgspec

from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE
from cluster.node.core.clients.streams import Streams
from cluster.node.core.context import CoreContext
from cluster.node.core.deploy.compilations import CompilationExchange
from cluster.shard.system.program import OPERATOR

RETRY_MS: Final = 250.0


class ForgottenCode:
    """A background task that confirms that this node's metadata is current when a leader doubts unlisted code."""

    def __init__(self, context: CoreContext, streams: Streams, compilations: CompilationExchange) -> None:
        self._metadata = context.metadata
        self._unlisted = context.metadata.unlisted
        self._barred = context.barred
        self._streams = streams
        self._compilations = compilations
        self._stream = 0
        self._last_id = 0
        self._asked: set[tuple[str, bytes]] = set()
        """The codes that were in doubt when the read in flight began."""
        self.deadline_ms = math.inf

    @property
    def busy(self) -> bool:
        """Whether there is code in doubt, and neither a read nor a retry is pending."""
        return bool(self._unlisted.doubted) and not self._asked and self.deadline_ms == math.inf

    def tick(self, now_ms: float) -> None:
        """Start a read if one is due."""
        if not self.busy and now_ms < self.deadline_ms:
            return
        self._asked = set(self._unlisted.doubted)
        self.deadline_ms = math.inf
        self._stream = self._stream or self._streams.open(self._handle_reply)
        self._last_id += 1
        read = Operation(self._last_id, Kind.READ.value, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR))
        self._streams.submit(self._stream, [read], now_ms)

    def _handle_reply(self, _: int, events: list[Reply | Delta], now_ms: float) -> None:
        (reply,) = events
        assert isinstance(reply, Reply), "this stream has no watches"
        asked = self._asked
        self._asked = set()
        known = self._metadata.current
        is_current = reply.failure is None and msgspec.json.decode(reply.payload)["version"] <= known.version
        if is_current and not known.awaits_recovery(self._barred):  # which may have lost the deployment
            self._unlisted.confirm(asked)
            self._compilations.touch_watched()
        else:
            self.deadline_ms = now_ms + RETRY_MS
