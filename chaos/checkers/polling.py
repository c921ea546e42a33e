"""Checks that a node that waits for something does not poll for it.

`busy_loops.py` detects a node that never waits. A polling node does wait, but only for a short timer or for one round trip.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import NodeId
from cluster.node.core.archiving.archiver import Archiver
from cluster.node.core.clients.live_queries import LiveQueries
from cluster.node.core.clients.streams import Streams
from cluster.node.core.peers.lanes import Lane
from cluster.shard.storage.engine import Batch

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

TIMER_MS_MIN: Final = 0.001
"""The resolution of the timers of simulated nodes."""
WINDOW_MS: Final = 1_000.0
"""The period, on the node's clock, to which the limits apply."""
WAKEUPS_MAX: Final = 80
"""The limit for each background task and replica. The shortest retry interval in a simulated node is 20 ms."""
REPEATS_MAX: Final = 150
"""The limit for identical frames. An immediate retry after each response exceeds it."""
_PER_WATCH: Final = (Streams, LiveQueries)
"""Tasks that have a timer for each watch, and therefore no fixed limit."""


@dataclass(slots=True)
class _Window:
    """What one node has done since it last wrote to its disk, for at most WINDOW_MS."""

    ends_ms: float
    wakeups: Counter[str] = field(default_factory=Counter)
    frames: Counter[tuple[NodeId, bytes]] = field(default_factory=Counter)


class Polling(Checker):
    """A checker that limits how often a node wakes up or repeats a frame without making progress."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._windows: dict[NodeId, _Window] = {}
        self._waits: dict[NodeId, bool] = {}
        self._cursors: dict[NodeId, list[bytes | None]] = {}

    def wrote(self, node: NodeId, batch: Batch) -> None:
        self._windows.pop(node, None)

    def turned(self, node: SimulatedNode) -> None:
        self._waits[node.name] = node.waits

    def requested(self, node: SimulatedNode) -> None:
        """Allow one more wakeup, because a request from a client or to the archive may set a timer."""
        wakeups = self._window(node).wakeups
        wakeups.subtract(list(wakeups))

    def woke(self, node: SimulatedNode) -> None:
        """Count an expired timer, unless it continues work that is divided into turns."""
        if not node.answers or not self._waits.get(node.name):
            return
        core, now_ms, wakeups = node.core, node.clock_ms, self._window(node).wakeups
        cursors = [cursor for each in core.tasks.all if isinstance(each, Archiver) for cursor in _scan_cursors(each)]
        if any(cursors) and cursors != self._cursors.get(node.name):
            wakeups[Archiver.__name__] -= 1  # a rate limit wakes a scan for each read
        self._cursors[node.name] = cursors
        tasks = {type(each).__name__: each.deadline_ms for each in core.tasks.all if not isinstance(each, _PER_WATCH)}
        shards = {f"shard {shard}": each.deadline_ms for shard, each in core.replicas.items()}
        for cause, deadline_ms in (tasks | shards | {"a split": core.replica_set.splits.deadline_ms}).items():
            wakeups[cause] += abs(deadline_ms - now_ms) <= TIMER_MS_MIN
            if wakeups[cause] > WAKEUPS_MAX:
                raise Violation("polling", f"{node.name} woke up {wakeups[cause]} times in {WINDOW_MS:.0f} ms for {cause}")

    def sent(self, node: SimulatedNode, receiver: NodeId, lane: Lane, frame: bytes, step: str) -> None:
        """Count a frame that has a message of a mechanism."""
        window = self._window(node)
        if lane is Lane.BULK:
            window.wakeups.clear()  # a rate limit wakes the sender for each chunk
        window.frames[receiver, frame] += 1
        if (repeats := window.frames[receiver, frame]) > REPEATS_MAX:
            raise Violation("polling", f"{node.name} repeated {step} to {receiver} {repeats} times in {WINDOW_MS:.0f} ms")

    def _window(self, node: SimulatedNode) -> _Window:
        window = self._windows.get(node.name)
        if window is None or window.ends_ms <= node.clock_ms:
            window = self._windows[node.name] = _Window(node.clock_ms + WINDOW_MS)
        return window


def _scan_cursors(archiver: Archiver) -> list[bytes | None]:
    """Return the last checkpoints that the current base and the current search for idle documents have read."""
    return [scan.after for scan in (archiver._bases._base, archiver._packer._search) if scan is not None]
