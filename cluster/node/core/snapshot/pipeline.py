"""Lets the sender of a snapshot or of history send chunks before they are requested.

A receiver accepts only the chunk that continues after its last stored name, and then requests the next one. If that name ends a
chunk in flight, the request serves as an acknowledgment. Any other request, such as a retry, makes the sender go back to that
name. The messages are the same with and without a pipeline, so the two sides need not agree on one.

The last chunk is sent only on request, so that it is read after all others and finds them durable.
"""

from __future__ import annotations

from collections import deque

from cluster.foundation.window import Window
from cluster.node.core.bulk_links import BulkLink


class Pipeline:
    """The unacknowledged chunks of one transfer to the peer of `link`.

    queued_bytes: how much the link may have to carry before the next request, including chunks of other transfers.
    transit_ms: the time for that, as estimated at the latest request.
    """

    __slots__ = ("_ends", "_is_held", "_queued_bytes", "_window", "link", "transit_ms")

    def __init__(self, link: BulkLink, queued_bytes: int) -> None:
        self.link = link
        self._queued_bytes = queued_bytes
        self.transit_ms = link.transit_ms(queued_bytes)
        self._window = Window()
        self._ends: deque[bytes] = deque()
        self._is_held = False

    @property
    def after(self) -> bytes:
        """The name after which the next chunk starts."""
        assert self._ends, "a chunk is sent ahead only while another is in flight"
        return self._ends[-1]

    def may_send_ahead(self, bytes_max: int) -> bool:
        """Return whether the next chunk may be sent without a request. bytes_max: as for `Window.has_room`."""
        return bool(self._ends) and not self._is_held and self._window.has_room(bytes_max)

    def note_sent(self, end: bytes, size: int, now_ms: float) -> None:
        """Record a chunk whose last name is `end`."""
        self._ends.append(end)
        self._window.note_sent(size, now_ms)

    def hold(self) -> None:
        """Send the next chunk only when it is requested."""
        self._is_held = True

    def note_request(self, after: bytes, now_ms: float) -> bool:
        """Record the request for the chunk that follows `after`. Returns whether that chunk still has to be sent."""
        self.transit_ms = self.link.transit_ms(self._queued_bytes)
        if after in self._ends:
            for _ in range(self._ends.index(after) + 1):
                self._ends.popleft()
                self._window.note_delivered(self.link.round_trip_ms, now_ms)
        else:
            self._ends.clear()
            self._window.restart()
        assert len(self._window) == len(self._ends), "the window must count exactly the chunks in flight"

        if not self._ends:
            self._is_held = False
        return not self._ends
