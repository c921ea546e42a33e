"""Drives the node core of a simulated node in the same order as a real node's event loop.

A turn follows the order of `cluster.node.loop`: step, send, write, deliver, sync, apply, and then send, write and deliver
again. A node without peers follows `cluster.node.core.single_node`. The clocks, the network and the sync latency differ between
simulations, and are passed in as functions.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum
from typing import NamedTuple

from cluster.foundation.session.operations import Delta, Operation, Reply
from cluster.ids import NodeId
from cluster.node.core.node_core import NodeCore
from cluster.node.core.outbox import Ready
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.single_node import run_alone
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.memory import MemoryEngine

Deliver = Callable[[list[Reply | Delta]], None]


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


class CoreDriver:
    """The event loop of one simulated process from start to crash. It connects a node core to storage, peers and clients.

    now_ms, wall_ms: the monotonic clock and the wall clock.
    send: sends a frame to a peer. Returns False if the transport rejects it.
    start_sync: called when a sync begins. It must call `finish_sync`, immediately or later.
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
        passed: Callable[[Point], None] = lambda point: None,
    ) -> None:
        self.core = core
        self.engine = engine
        self.syncing: Sync | None = None
        self._now_ms = now_ms
        self._wall_ms = wall_ms
        self._send = send
        self._start_sync = start_sync or self.finish_sync
        self._passed = passed
        self._streams: dict[int, Deliver] = {}

    # -- the turn ----------------------------------------------------------------------------------------------------

    @property
    def busy(self) -> bool:
        """Whether another turn has work to do without new input."""
        return self.core.busy or (self.core.needs_sync and self.syncing is None)

    def turn(self) -> None:
        """Run one turn."""
        core = self.core
        if core.has_unwritten:
            self.carry_out(core.flush(self._now_ms()))

        if not core.peers and self.syncing is None and self._start_sync == self.finish_sync:
            self._turn_alone()
            return

        output = core.step(self._now_ms(), self._wall_ms())
        self._passed(STEPPED)
        self.carry_out(output)

        if core.needs_sync and self.syncing is None:
            self.syncing = Sync(core.written, self.engine.batches_written)
            self._start_sync()

        self._passed(APPLYING)
        output = core.apply(self._now_ms())
        self._passed(APPLIED)
        self.carry_out(output)

    def _turn_alone(self) -> None:
        """See `cluster.node.core.single_node`."""

        def write(batch: Batch) -> None:
            self.engine.write(batch)
            self._passed(WRITTEN)

        held, needs_sync = run_alone(self.core, lambda step: step(self._now_ms()), self._wall_ms, write, lambda: False)
        if needs_sync:
            self.engine.sync()
            self._passed(SYNCED)
        self.carry_out(held)

    def finish_sync(self) -> None:
        """Complete the sync in progress, and release the output that was waiting for it."""
        assert self.syncing is not None
        sync = self.syncing
        self.syncing = None
        self.engine.sync_through(sync.batches)
        self._passed(SYNCED)
        output = self.core.on_persisted(sync.write, self._now_ms())
        self._passed(SYNCED)
        self.carry_out(output)

    def carry_out(self, output: Ready) -> None:
        """Send the frames, write the batch, and deliver the events of an output.

        Frames can be sent before the write, because those that depend on it come from `NodeCore.on_persisted`. As on a real
        node, once a frame is rejected, the remaining frames for its lane are dropped.
        """
        refused: set[tuple[NodeId, Lane]] = set()
        for receiver, lane, frame in output.frames:
            if (receiver, lane) not in refused and not self._send(receiver, lane, frame):
                refused.add((receiver, lane))
                self.core.network.on_frame_lost(receiver, lane, self._now_ms())
            self._passed(SENDING)
        self._passed(SENT)
        if output.write and output.batch:
            self.engine.write(output.batch)
            self._passed(WRITTEN)
        for stream, events in output.deliveries:
            deliver = self._streams.get(stream)
            if deliver is not None:
                deliver(events)

    # -- clients -----------------------------------------------------------------------------------------------------

    def open_stream(self, deliver: Deliver) -> int:
        """Open a client's stream. Its replies and deltas go to `deliver`."""
        stream = self.core.clients.streams.open()
        self._streams[stream] = deliver
        return stream

    def submit(self, stream: int, operations: list[Operation], grants: list[tuple[int, int]]) -> None:
        """Submit the content of one client frame. grants: (watch, credit bytes) pairs. Ignored if the stream is closed."""
        if stream not in self._streams:
            return
        for watch, credit_bytes in grants:
            self.core.clients.streams.grant(stream, watch, credit_bytes)
        if operations:
            self.core.submit(stream, operations, self._now_ms())

    def close_stream(self, stream: int) -> None:
        """Close a client's stream, if it is open."""
        if self._streams.pop(stream, None) is not None:
            self.core.clients.close_stream(stream)
