"""Tests for a node's counters of packets sent to its peers."""

from __future__ import annotations

import socket
import sys

import pytest

from cluster.ids import NodeId
from cluster.node.monitoring.peer_packets import PeerPackets
from cluster.node.transport.tcp_packets import WRAP, Packets, packets_of
from cluster.shard.accounting.recent_work import SLICE_S, SLICES

N2 = NodeId("n2")


def test_the_kernel_is_polled_once_per_slice_and_old_counts_stay_only_in_the_totals() -> None:
    answers = [{N2: Packets(100, 10)}, {N2: Packets(50, 1)}]
    packets = PeerPackets(lambda: answers.pop(0))
    for now_s in (0.0, 0.1, SLICE_S, SLICE_S + 0.1):
        packets.look(now_s)
    assert packets.recent(2 * SLICE_S) == packets.totals == {N2: (150, 11)}
    assert packets.recent(SLICES * SLICE_S) == {N2: (50, 1)}


def test_kernel_counters_may_reset() -> None:
    assert Packets(3, 7).since(Packets(WRAP - 2, 6)) == (5, 1)


@pytest.mark.skipif(sys.platform != "linux", reason="other systems do not tell")
def test_the_packets_with_data_of_a_connection_are_counted() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as sender:
        assert packets_of(sender) == (0, 0)
        with server.accept()[0] as receiver:
            for _ in range(3):
                sender.send(b"x")
                receiver.recv(1)
            counted = packets_of(sender)
    assert counted is not None
    assert counted.sent - counted.resent == 3
    assert packets_of(sender) is None, "it is closed"
