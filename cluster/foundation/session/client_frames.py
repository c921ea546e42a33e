"""Packs a client's operations into as few frames as the server's limits allow."""

from __future__ import annotations

from cluster.foundation.session.client_events import Frame, StreamLimits
from cluster.foundation.session.operations import Operation

OPERATION_OVERHEAD_BYTES = 128
"""An upper bound on an operation's wire size, excluding its payload, key and channel. Used to enforce the frame size limit."""
GRANT_BYTES = 24


class OutgoingFrames:
    """The frames that a client is about to send.

    session: the session ID with which the connection was opened.
    """

    __slots__ = ("_frames", "_free_bytes", "_free_items", "_limits", "_session")

    def __init__(self, limits: StreamLimits, session: bytes) -> None:
        self._limits = limits
        self._session = session
        self._frames: list[Frame] = []
        self._free_items = 0
        """How many more operations and grants fit into the last frame."""
        self._free_bytes = 0

    def add(self, operation: Operation, session: bytes, traceparent: str = "") -> None:
        """Add an operation. `session` is the session ID for a write, and empty for other operations."""
        if session != self._session and session:
            self._session = session
            self._begin(session)
        size = len(operation.payload) + len(operation.channel) + 4 * len(operation.key) + OPERATION_OVERHEAD_BYTES
        frame = self._reserve(size)
        frame.operations.append(operation)
        if traceparent:
            frame.traces.append((operation.id, traceparent))

    def grant(self, wire_id: int, credit_bytes: int) -> None:
        """Add credit for a watch."""
        self._reserve(GRANT_BYTES).grants.append((wire_id, credit_bytes))

    def take(self) -> list[Frame]:
        """Return and clear the frames built since the last call."""
        frames = self._frames
        self._frames = []
        self._free_items = 0
        return frames

    def _reserve(self, size: int) -> Frame:
        """Return the frame for an item of this size. An empty frame takes an item of any size."""
        if not self._free_items or (size > self._free_bytes and self._free_items < self._limits.operations_max):
            self._begin(b"")
        self._free_items -= 1
        self._free_bytes -= size
        return self._frames[-1]

    def _begin(self, session: bytes) -> None:
        """Start a frame, which switches the stream to `session` unless that is empty."""
        self._frames.append(Frame(session, [], []))
        self._free_items = self._limits.operations_max
        self._free_bytes = self._limits.frame_bytes_max
