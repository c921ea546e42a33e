"""Counts the TCP packets sent and retransmitted to each peer, both recently and since startup."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from cluster.ids import NodeId
from cluster.node.transport.tcp_packets import Packets
from cluster.shard.accounting.recent_work import SLICE_S, SlidingWindow

ByPeer = dict[NodeId, Packets]


class PeerPackets:
    """Per-peer counters of sent and retransmitted TCP packets.

    take: returns the counts since its previous call.
    totals: the counts since startup.
    """

    def __init__(self, take: Callable[[], Mapping[NodeId, Packets]]) -> None:
        self._take = take
        self._slices: SlidingWindow[ByPeer] = SlidingWindow(dict)
        self._due_s = 0.0
        self.totals: ByPeer = {}

    def look(self, now_s: float) -> None:
        """Update the counts. This is cheap to call often, because it queries the kernel only once per time slice."""
        if now_s < self._due_s:
            return
        self._due_s = now_s + SLICE_S
        taken = self._take()
        _add(self._slices.now(now_s), taken)
        _add(self.totals, taken)

    def recent(self, now_s: float) -> ByPeer:
        """Return the counts in the recent time slices."""
        found: ByPeer = {}
        for each in self._slices.recent(now_s)[1]:
            _add(found, each)
        return found


def _add(counts: ByPeer, more: Mapping[NodeId, Packets]) -> None:
    for peer, packets in more.items():
        counts[peer] = counts.get(peer, Packets()).plus(packets)
