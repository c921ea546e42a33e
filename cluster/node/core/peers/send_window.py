"""The limit on the bytes in flight to one peer, which keeps the queues of the network short.

Whatever exceeds the path's capacity waits in a socket buffer, a proxy or a router, where nothing can overtake it. The window is
therefore what the path delivers in a round trip and a short queueing delay. Unlike TCP's, it is measured between the two
processes, and an idle link keeps it.

Invariant: the window shrinks only if all acknowledgements of a whole period were late.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

BYTES_MIN: Final = 16 * 1024
BYTES_FIRST: Final = 64 * 1024
"""Several times TCP's initial window, so that a new connection is not held back."""
BYTES_MAX: Final = 16 * 1024 * 1024
"""Enough for 100 MiB/s at a round trip of 150 ms."""
QUEUE_MS_MIN: Final = 50.0
"""The tolerated queueing delay is half a round trip, but at least this, because an acknowledgement also waits for two turns."""
PERIOD_MS: Final = 500.0
"""The measurements of the current and the previous period count. A period also lasts for at least MARKS of them."""
TOGETHER_MS: Final = 1.0
"""Acknowledgements that are no further apart have arrived together."""
BUSY_SHARE: Final = 0.4
"""If more of the recent acknowledgements arrive together, busy nodes set their pace. A full link would spread them out."""
RECENT_MARKS: Final = 16
MARKS: Final = 4
"""The number of acknowledgements that are requested per window of data."""


class _Mark(NamedTuple):
    """A request for an acknowledgement.

    sent: the bytes that had been sent by then.
    size: the bytes that went with it. Earlier ones may have arrived long ago, and would exaggerate the rate.
    burst: the same, plus the sizes of the earlier marks of that moment.
    flying: the same, plus the sizes of all earlier marks in flight.
    """

    sent: int
    at_ms: float
    size: int
    burst: int
    flying: int


class SendWindow:
    """The window of one peer.

    round_trip_ms: returns what heartbeats measure, or 0 if that is unknown. It includes any queue that they meet.
    size: the number of bytes that may be in flight.
    sent, acknowledged: the total bytes.
    marked: the value of `sent` at the latest mark.
    acknowledged_ms: when the latest acknowledgement arrived.
    """

    def __init__(self, round_trip_ms: Callable[[], float]) -> None:
        self._round_trip_ms = round_trip_ms
        self.size = BYTES_FIRST
        self.sent = 0
        self.marked = 0
        self.acknowledged = 0
        self.acknowledged_ms = -math.inf
        self._marks: deque[_Mark] = deque()
        self._flying_bytes = 0
        self._batch_bytes = 0
        """What has been acknowledged together with the latest mark."""
        self._batched_share = 0.0
        self._base_ms = math.inf
        """The round trip without this node's own queue."""
        self._best_bytes = 0.0
        self._previous_bytes = 0.0
        self._period_ends_ms = -math.inf
        self._period_marks = MARKS

    @property
    def room(self) -> int:
        """The bytes that may still be sent. Negative if the window is exceeded."""
        return self.acknowledged + self.size - self.sent

    @property
    def unmarked_until(self) -> int:
        """The value up to which `sent` may grow without a mark or a wait."""
        return min(self.marked + self.size // MARKS, self.acknowledged + self.size)

    def mark(self, size: int, now_ms: float) -> int:
        """Record a request to acknowledge all bytes so far, of which `size` were sent just now. Returns their number."""
        burst = size
        if self._marks and self._marks[-1].at_ms == now_ms:
            burst += self._marks[-1].burst
        elif not self._marks and now_ms - self.acknowledged_ms > 2 * PERIOD_MS:
            self._base_ms = self._round_trip_ms() or math.inf  # the path may have changed while the link was idle
        self._flying_bytes += size
        self._marks.append(_Mark(self.sent, now_ms, size, burst, self._flying_bytes))
        self.marked = self.sent
        return self.sent

    def acknowledge(self, sent: int, now_ms: float) -> None:
        """Handle the reply to a mark."""
        if not self.acknowledged < sent <= self.marked:
            return
        if now_ms - self.acknowledged_ms > TOGETHER_MS:
            self._batch_bytes = 0
        self.acknowledged = sent
        self.acknowledged_ms = now_ms
        while self._marks and self._marks[0].sent <= sent:
            mark = self._marks.popleft()
            self._flying_bytes -= mark.size
            self._batched_share += (bool(self._batch_bytes) - self._batched_share) / RECENT_MARKS
            self._batch_bytes += mark.size
            self._resize(self._measure(mark, now_ms), now_ms)

    def _measure(self, mark: _Mark, now_ms: float) -> float:
        """Return the window that the acknowledgement of a mark justifies."""
        took_ms = max(now_ms - mark.at_ms, 0.1)
        if self.size == BYTES_MIN:
            self._base_ms = math.inf  # so small a window causes no queue, so the path has become longer
        self._base_ms = min(self._base_ms, self._round_trip_ms() or took_ms, took_ms)
        target_ms = self._base_ms + max(self._base_ms / 2, QUEUE_MS_MIN)

        # A burst is spread out by the link's rate. The lower bound limits the error if a shaper has let it pass at once.
        spread_ms = max(took_ms - self._base_ms, self._base_ms / 4)
        bytes_per_ms = max(mark.flying / took_ms, mark.burst / spread_ms)
        justified = bytes_per_ms * target_ms
        if self._batched_share > BUSY_SHARE:
            justified = max(justified, 2 * self._batch_bytes)
        if took_ms <= target_ms or mark.flying < BYTES_MIN // 2:  # so little data cannot have caused the delay
            return max(justified, self.size)
        return justified

    def _resize(self, justified: float, now_ms: float) -> None:
        if now_ms >= self._period_ends_ms and self._period_marks >= MARKS:
            self._period_marks = 0
            self._previous_bytes = self._best_bytes or self.size
            self._best_bytes = 0.0
            self._period_ends_ms = now_ms + PERIOD_MS
        self._period_marks += 1
        self._best_bytes = max(self._best_bytes, justified)
        self.size = int(min(max(self._best_bytes, self._previous_bytes, BYTES_MIN), BYTES_MAX))
