"""The limited bandwidth of a simulated link.

Invariant: the lanes that have bytes to send get equal shares of the bandwidth, as TCP connections do, and together all of it.
A large frame therefore delays the later frames of its own lane, but only slows down those of other lanes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from chaos.determinism.event_loop import Clock
from cluster.node.core.peers.lanes import Lane

ROUNDING_BYTES = 0.5
"""A frame with less left than this has been sent."""


@dataclass(slots=True)
class _Frame:
    size: int
    unsent_bytes: float
    on_sent: Callable[[], None]


class Bottleneck:
    """The queues of the frames that wait for one link, by lane."""

    def __init__(self, clock: Clock, bytes_per_s: float) -> None:
        self._clock = clock
        self._bytes_per_ms = bytes_per_s / 1000
        self._queues: dict[Lane, deque[_Frame]] = {}
        self._since_ms = clock.now_ms
        self._timer = 0

    def put(self, lane: Lane, size: int, on_sent: Callable[[], None]) -> None:
        """Queue a frame. on_sent: called when its last byte has left."""
        if lane in self._queues:
            self._queues[lane].append(_Frame(size, size, on_sent))
            return
        self._advance()
        self._queues[lane] = deque([_Frame(size, size, on_sent)])
        self._arm()

    def drop(self, *lanes: Lane) -> None:
        """Discard the frames of lanes whose connections have broken."""
        self._advance()
        for lane in lanes:
            self._queues.pop(lane, None)
        self._arm()

    def count_partial(self, lane: Lane) -> int:
        """Return how many bytes of a lane's oldest frame have left."""
        if lane not in self._queues:
            return 0
        frame = self._queues[lane][0]
        recent_bytes = (self._clock.now_ms - self._since_ms) * self._bytes_per_ms / len(self._queues)
        return int(frame.size - frame.unsent_bytes + recent_bytes)

    def _advance(self) -> None:
        """Count the bytes that have left since the last change."""
        sent_bytes = (self._clock.now_ms - self._since_ms) * self._bytes_per_ms
        self._since_ms = self._clock.now_ms
        for queue in self._queues.values():
            queue[0].unsent_bytes -= sent_bytes / len(self._queues)

    def _arm(self) -> None:
        self._timer += 1
        if self._queues:
            least_bytes = max(0.0, min(queue[0].unsent_bytes for queue in self._queues.values()))
            self._clock.after(least_bytes * len(self._queues) / self._bytes_per_ms, "call", self._finish, self._timer)

    def _finish(self, timer: int) -> None:
        if timer != self._timer:
            return
        self._advance()
        for lane, queue in list(self._queues.items()):
            if queue[0].unsent_bytes < ROUNDING_BYTES:
                queue.popleft().on_sent()
            if not queue:
                del self._queues[lane]
        self._arm()
