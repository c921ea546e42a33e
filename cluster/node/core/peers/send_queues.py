"""Flow control for the Raft connections, so that a small request never queues behind bulk data.

While a link keeps up, each turn's messages leave as one frame, and only their bytes are counted. What exceeds the link's window
(`send_window`) waits here instead of in the network. It is split by flow (`flows`), and the flows take turns (`backlog`).
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from cluster.ids import NodeId
from cluster.node.core.peers.backlog import Backlog
from cluster.node.core.peers.flows import Watchers, split_by_flow
from cluster.node.core.peers.frames import pack_raft
from cluster.node.core.peers.liveness import ROUND_BITS, NodeLiveness
from cluster.node.core.peers.send_window import MARKS, SendWindow
from cluster.raft.messages import AppendEntries
from cluster.shard.messages.pieces import PIECES_PROTOCOL_VERSION, MarkItem, MarkReply
from cluster.shard.messages.ready import RaftItem, RaftLaneItem, ReadyBuilder

PIECES: Final = 8
"""The number of pieces per window."""
PIECE_BYTES_MAX: Final = 64 * 1024
ENTRIES_BYTES_MAX: Final = 32 * 1024 * 1024
"""Further entries are dropped from a backlog of this size. Raft resends them, and no call is affected."""
BACKLOG_BYTES_MAX: Final = 48 * 1024 * 1024
"""The excess ignores the window. The transport then rejects what it cannot take, which resets the connection."""


class _Link:
    """The sending side of the link to one peer.

    free_until: the value of `window.sent` up to which frames need nothing but counting. Negative if there is a backlog.
    busy_since: when the backlog began, and the bytes that had been acknowledged by then.
    """

    __slots__ = ("backlog", "busy_since", "free_until", "window")

    def __init__(self, numbers: Iterator[int], round_trip_ms: Callable[[], float]) -> None:
        self.window = SendWindow(round_trip_ms)
        self.backlog = Backlog(numbers)
        self.free_until = self.window.unmarked_until
        self.busy_since = (math.inf, 0)

    @property
    def piece_bytes(self) -> int:
        return min(self.window.size // PIECES, PIECE_BYTES_MAX)


class SendQueues:
    """The windows and backlogs of all peers and routers. Until `on_round` enables them, frames leave at once.

    is_connected: only a connected peer gets a window. No other would acknowledge anything, and a router may never return.
    """

    def __init__(
        self, turn: ReadyBuilder, liveness: NodeLiveness, watchers: Watchers, is_connected: Callable[[NodeId], bool]
    ) -> None:
        self._turn = turn
        self._liveness = liveness
        self._watchers = watchers
        self._is_connected = is_connected
        self._links: dict[NodeId, _Link] = {}
        self._numbers: Iterator[int] | None = None

    def on_round(self, protocol: int) -> None:
        """Repeat the marks for which backlogs wait, in case a reply was lost. protocol: the version that all peers support."""
        if self._numbers is None and protocol >= PIECES_PROTOCOL_VERSION:
            self._numbers = itertools.count((self._liveness.generation << ROUND_BITS) + 1)
        for node, link in self._links.items():
            if link.backlog.size:
                self._turn.send_now(node, MarkItem(link.window.marked))

    def pack(self, node: NodeId, items: list[RaftLaneItem], now_ms: float) -> list[bytes]:
        """Accept a turn's items for a peer, and return the frames that may leave now."""
        link = self._links.get(node)
        if link is None:
            if self._numbers is None or not self._is_connected(node):
                return pack_raft(items)
            link = self._links[node] = _Link(self._numbers, partial(self._liveness.round_trip_ms, node))

        window = link.window
        if link.free_until >= 0:
            packed = pack_raft(items)
            size = sum(map(len, packed))
            if window.sent + size <= link.free_until:
                window.sent += size
                return packed
            if size <= window.room:
                window.sent += size
                packed += pack_raft([MarkItem(window.mark(size, now_ms))])
                link.free_until = window.unmarked_until
                return packed
            link.busy_since = (now_ms, window.acknowledged)

        packed = self._send_or_queue(node, link, items, now_ms)
        link.free_until = -1 if link.backlog.size else window.unmarked_until
        return packed

    def _send_or_queue(self, node: NodeId, link: _Link, items: list[RaftLaneItem], now_ms: float) -> list[bytes]:
        window = link.window
        backlog = link.backlog
        packed: list[bytes] = []
        counted_from = window.sent
        for item in items:
            if isinstance(item, MarkItem | MarkReply):
                packed += pack_raft([item])  # if these were counted, each reply would cause another mark
            elif backlog.size < ENTRIES_BYTES_MAX or not _has_entries(item):
                packed += self._admit(node, link, item)

        while backlog.size and (window.room > 0 or backlog.size > BACKLOG_BYTES_MAX):
            taken = backlog.take(link.piece_bytes)
            packed += taken
            window.sent += sum(map(len, taken))
            if window.sent - counted_from >= window.size // MARKS:
                packed += pack_raft([MarkItem(window.mark(window.sent - counted_from, now_ms))])
                counted_from = window.sent
        if window.sent > window.marked:
            packed += pack_raft([MarkItem(window.mark(window.sent - counted_from, now_ms))])
        return packed

    def _admit(self, node: NodeId, link: _Link, item: RaftLaneItem) -> Iterator[bytes]:
        """Queue an item, but yield its small parts that need not wait. They may exceed the window by half."""
        window = link.window
        for flow, part in split_by_flow(node, item, self._watchers):
            for frame in pack_raft([part]):
                if len(frame) <= min(link.piece_bytes, window.room + window.size // 2) and not link.backlog.holds_up(flow):
                    window.sent += len(frame)
                    yield frame
                else:
                    link.backlog.add(flow, frame)

    def on_mark(self, node: NodeId, item: MarkItem, now_ms: float) -> None:
        """Acknowledge what a peer has sent."""
        self._turn.send_now(node, MarkReply(item.sent))

    def on_reply(self, node: NodeId, item: MarkReply, now_ms: float) -> None:
        """Open the window of a peer, and have the next output continue its backlog."""
        link = self._links.get(node)
        if link is None:
            return
        link.window.acknowledge(item.sent, now_ms)
        if link.backlog.size:
            self._turn.raft_now.setdefault(node, [])
        else:
            link.free_until = link.window.unmarked_until

    def forget(self, node: NodeId) -> None:
        """Drop the backlog and the window of a peer, after a loss that ends everything in flight."""
        self._links.pop(node, None)

    def find_saturated(self, for_ms: float, now_ms: float) -> dict[NodeId, int]:
        """Return the bytes per second of each link that delivers data, but has had a backlog for at least this long."""
        rates = {}
        for node, link in self._links.items():
            since_ms, acknowledged = link.busy_since
            if link.backlog.size and since_ms <= now_ms - for_ms < link.window.acknowledged_ms:
                rates[node] = math.ceil((link.window.acknowledged - acknowledged) * 1000 / (now_ms - since_ms))
        return rates


def _has_entries(item: RaftLaneItem) -> bool:
    return isinstance(item, RaftItem) and isinstance(item.message, AppendEntries) and bool(item.message.runs)
