"""The order of a turn, which a real node (`cluster.node.loop`) and a simulated one (`cluster.simulate.driver`) share.

    step -> send, write, deliver -> start a sync -> apply -> send, write, deliver

A node without peers takes the shorter path of `cluster.node.core.single_node`.

Invariant: at most one sync is in flight.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Final

from cluster.foundation.session.operations import Delta, Reply
from cluster.ids import NodeId
from cluster.node.core.node_core import NodeCore
from cluster.node.core.outbox import Ready
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.single_node import run_alone
from cluster.shard.storage.engine import Batch

STALL_MS_MIN: Final = 100.0
"""A longer turn is a stall. Neither peers nor the disk are blamed for what the node was too busy to see meanwhile."""
CHAIN_MS: Final = 4.0
"""How long a node without peers keeps executing follow-up commands before it syncs and ends the turn.

A backlog fills every turn to this length, and a request waits for two turns: the one in progress and its own.
"""

Deliver = Callable[[list[Reply | Delta]], None]
Frame = tuple[NodeId, Lane, bytes]


class Driver(ABC):
    """The part of a node core's driver that orders its I/O. A subclass supplies the network and the disk.

    now_ms, wall_ms: the monotonic clock and the wall clock.
    """

    def __init__(self, core: NodeCore, now_ms: Callable[[], float], wall_ms: Callable[[], int]) -> None:
        self.core = core
        self.is_syncing = False
        """Whether a sync from `_start_sync` is in flight. The subclass clears it."""
        self._now_ms = now_ms
        self._wall_ms = wall_ms
        self._streams: dict[int, Deliver] = {}
        self._delivered = False
        """Whether the current turn has delivered events to clients."""
        self._has_stalled = False

    # -- what a subclass supplies ------------------------------------------------------------------------------------

    @abstractmethod
    def wake(self) -> None:
        """Schedule a turn."""

    @abstractmethod
    def write(self, batch: Batch) -> None:
        """Write a batch, which makes it visible but not durable."""

    @abstractmethod
    def _compute(self, step: Callable[[float], Ready]) -> Ready:
        """Run one step of the node core at the current time."""

    @abstractmethod
    def _send(self, node: NodeId, lane: Lane, frame: bytes) -> bool:
        """Return whether the transport accepted the frame."""

    @property
    @abstractmethod
    def _syncs_inline(self) -> bool:
        """Whether the disk is fast enough for a turn to wait for it."""

    @abstractmethod
    def _sync(self) -> None:
        """Make all writes durable before returning."""

    @abstractmethod
    def _start_sync(self, write: int) -> None:
        """Start a sync in the background. Its end carries out `_persisted(write)`."""

    # -- clients -----------------------------------------------------------------------------------------------------

    def open_stream(self, deliver: Deliver) -> int:
        """Open a client's stream. Its replies and deltas go to `deliver`."""
        stream = self.core.clients.streams.open()
        self._streams[stream] = deliver
        return stream

    def close_stream(self, stream: int) -> None:
        """Close a client's stream, if it is open."""
        if self._streams.pop(stream, None) is not None:
            self.core.clients.close_stream(stream)
            self.wake()

    # -- the turn ----------------------------------------------------------------------------------------------------

    @property
    def busy(self) -> bool:
        """Whether another turn has work to do without new input."""
        return self.core.busy or (self.core.needs_sync and not self.is_syncing)

    def note_stall(self) -> None:
        """Make the next turn sync first.

        The node core measures disk latency from the start of a step. It would otherwise mistake a write that was just issued
        for a hung disk, and give up all leaderships.
        """
        self._has_stalled = True

    def _drive(self, began_ms: float) -> None:
        """Run the node core through one turn."""
        core = self.core
        self._delivered = False
        if self._has_stalled:
            self._has_stalled = False
            if core.needs_sync and not self.is_syncing:
                self._sync_now()
        if core.has_unwritten:
            self.carry_out(self._compute(core.flush))

        if not core.peers and not self.is_syncing and self._syncs_inline:
            held, needs_sync = run_alone(
                core, self._compute, self._wall_ms, self.write, lambda: self._now_ms() >= began_ms + CHAIN_MS
            )
            if needs_sync:
                self._sync()
            self.carry_out(held)
            return

        self.carry_out(self._step())
        if core.needs_sync and not self.is_syncing:
            if self._syncs_inline or self._now_ms() - began_ms > STALL_MS_MIN:
                self._sync_now()
            else:
                self.is_syncing = True
                self._start_sync(core.written)
        self.carry_out(self._apply())

    def _step(self) -> Ready:
        return self._compute(lambda now_ms: self.core.step(now_ms, self._wall_ms()))

    def _persisted(self, write: int) -> Ready:
        return self._compute(lambda now_ms: self.core.on_persisted(write, now_ms))

    def _apply(self) -> Ready:
        return self._compute(self.core.apply)

    def _sync_now(self) -> None:
        write = self.core.written
        self._sync()
        self.carry_out(self._persisted(write))

    def carry_out(self, output: Ready) -> None:
        """Send frames, write the batch and deliver to clients, in that order.

        Followers receive entries before this node writes them (Raft thesis 10.2.1). Messages that depend on this node's disk
        are not among these frames; `NodeCore.on_persisted` returns them.
        """
        if output.frames:
            self._send_all(output.frames)
        if output.write and output.batch:
            self._write_output(output.batch)

        for stream, events in output.deliveries:
            deliver = self._streams.get(stream)
            if deliver is not None:
                try:
                    deliver(events)
                except Exception as error:
                    self.core.clients.streams.fail(stream, error, events)
                    self.wake()
                self._delivered = True

    def _send_all(self, frames: list[Frame]) -> None:
        refused: set[tuple[NodeId, Lane]] = set()
        for frame in frames:
            self._offer(frame, refused)

    def _offer(self, frame: Frame, refused: set[tuple[NodeId, Lane]]) -> None:
        """Send a frame, unless its lane has rejected an earlier one. It may fit, but the peer must learn of the loss first."""
        node, lane, body = frame
        if (node, lane) not in refused and not self._send(node, lane, body):
            refused.add((node, lane))
            self.core.network.on_frame_lost(node, lane, self._now_ms())

    def _write_output(self, batch: Batch) -> None:
        self.write(batch)
