"""Drives the node core of a simulated node through the same turn as a real node's (`cluster.node.core.driver`).

The clocks, the network and the sync latency differ between simulations, and are passed in as functions.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum
from typing import NamedTuple

from cluster.foundation.session.operations import Operation
from cluster.ids import NodeId
from cluster.node.core.driver import Driver, Frame
from cluster.node.core.node_core import NodeCore
from cluster.node.core.outbox import Ready
from cluster.node.core.peers.lanes import Lane
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.memory import MemoryEngine


class Point(StrEnum):
    """A point within a simulated node's turn at which a test can observe it or inject a crash."""

    STEPPED = "stepped"
    """The core has stepped, but its output has not been processed."""
    SENDING = "sending"
    """One more frame was sent."""
    SENT = "sent"
    """All frames of an output were sent."""
    WRITTEN = "written"
    """A batch was written but not synced."""
    SYNCED = "synced"
    """Reached twice: when a sync returns, and after the core is notified but before its output is processed."""
    APPLYING = "applying"
    """The core is about to apply committed entries."""
    APPLIED = "applied"
    """The core has applied committed entries, but its output has not been processed."""


STEPPED, SENDING, SENT, WRITTEN, SYNCED, APPLYING, APPLIED = Point
"""Aliases for the hot path, because looking up an enum member is ten times slower."""


class Sync(NamedTuple):
    """A simulated disk sync in progress. It makes everything durable that was written before it began.

    write: the last write batch that the sync covers, as numbered by the node core.
    batches: the same batch, as numbered by the storage engine.
    """

    write: int
    batches: int


class CoreDriver(Driver):
    """The event loop of one simulated process from start to crash. It connects a node core to storage, peers and clients.

    now_ms, wall_ms: the monotonic clock and the wall clock.
    send: sends a frame to a peer. Returns False if the transport rejects it.
    start_sync: called when a sync begins. It must call `finish_sync`, immediately or later. Without it, syncs are inline.
    wake: called when the driver needs a turn that `busy` does not announce.
    passed: called at each `Point`. If it raises an exception, the turn ends there, as in a crash.
    """

    def __init__(
        self,
        core: NodeCore,
        engine: MemoryEngine,
        *,
        now_ms: Callable[[], float],
        wall_ms: Callable[[], int],
        send: Callable[[NodeId, Lane, bytes], bool] = lambda receiver, lane, frame: True,
        start_sync: Callable[[], None] | None = None,
        wake: Callable[[], None] = lambda: None,
        passed: Callable[[Point], None] = lambda point: None,
    ) -> None:
        super().__init__(core, now_ms, wall_ms)
        self.engine = engine
        self.syncing: Sync | None = None
        self._transmit = send
        self._on_sync = start_sync
        self._wake = wake
        self._passed = passed

    def turn(self) -> None:
        """Run one turn."""
        self._drive(self._now_ms())

    def finish_sync(self) -> None:
        """Complete the sync in progress, and release the output that was waiting for it."""
        assert self.syncing is not None
        sync = self.syncing
        self.syncing = None
        self.is_syncing = False
        self.engine.sync_through(sync.batches)
        self._passed(SYNCED)
        self.carry_out(self._persisted(sync.write))

    def submit(self, stream: int, operations: list[Operation], grants: list[tuple[int, int]]) -> None:
        """Submit the content of one client frame. grants: (watch, credit bytes) pairs. Ignored if the stream is closed."""
        if stream not in self._streams:
            return
        for watch, credit_bytes in grants:
            self.core.clients.streams.grant(stream, watch, credit_bytes)
        if operations:
            self.core.submit(stream, operations, self._now_ms())

    # -- the simulated I/O -------------------------------------------------------------------------------------------

    def wake(self) -> None:
        self._wake()

    def write(self, batch: Batch) -> None:
        self.engine.write(batch)
        self._passed(WRITTEN)

    def _compute(self, step: Callable[[float], Ready]) -> Ready:
        return step(self._now_ms())

    def _send(self, node: NodeId, lane: Lane, frame: bytes) -> bool:
        return self._transmit(node, lane, frame)

    @property
    def _syncs_inline(self) -> bool:
        return self._on_sync is None

    def _sync(self) -> None:
        self.engine.sync()
        self._passed(SYNCED)

    def _start_sync(self, write: int) -> None:
        assert self._on_sync is not None, "syncs are inline otherwise"
        self.syncing = Sync(write, self.engine.batches_written)
        self._on_sync()

    # -- the remaining points of a turn ------------------------------------------------------------------------------

    def _step(self) -> Ready:
        output = super()._step()
        self._passed(STEPPED)
        return output

    def _persisted(self, write: int) -> Ready:
        output = super()._persisted(write)
        self._passed(SYNCED)
        return output

    def _apply(self) -> Ready:
        self._passed(APPLYING)
        output = super()._apply()
        self._passed(APPLIED)
        return output

    def carry_out(self, output: Ready) -> None:
        if not output.frames:
            self._passed(SENT)
        super().carry_out(output)

    def _send_all(self, frames: list[Frame]) -> None:
        super()._send_all(frames)
        self._passed(SENT)

    def _offer(self, frame: Frame, refused: set[tuple[NodeId, Lane]]) -> None:
        super()._offer(frame, refused)
        self._passed(SENDING)
