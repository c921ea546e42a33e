"""Tests that a node repeats its heartbeats only while its event loop is blocked, and only for a limited time."""

from __future__ import annotations

from cluster.ids import NodeId
from cluster.node.core.peers.frames import unpack_liveness
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Heartbeat, LastHeartbeatRound
from cluster.node.watchdogs.stall_heartbeats import StallHeartbeater

N2, N3 = NodeId("n2"), NodeId("n3")
ROUND = LastHeartbeatRound((N2, N3), Heartbeat(1, b"store", 7, b"digest", None))


class Wire:
    """A transport that keeps what is sent at once, and a clock."""

    def __init__(self) -> None:
        self.now_ms = 0.0
        self.sent: list[tuple[NodeId, Lane, bytes]] = []
        self.steps = StallHeartbeater(self, lambda: self.now_ms, 1_000.0, 10_000.0)  # type: ignore[arg-type]

    def send_now(self, node: NodeId, lane: Lane, frame: bytes) -> None:
        self.sent.append((node, lane, frame))

    def look_at(self, now_ms: float) -> int:
        """How many frames the thread sends when it looks at this time."""
        before, self.now_ms = len(self.sent), now_ms
        self.steps.look()
        return len(self.sent) - before


def test_heartbeats_are_repeated_during_a_long_step_until_it_ends() -> None:
    wire = Wire()
    assert wire.look_at(5_000) == 0, "the loop is in no step"
    wire.steps.begin(5_000, ROUND)
    assert wire.look_at(5_010) == 0, "most steps are short"
    assert wire.look_at(5_210) == wire.look_at(5_410) == 2
    assert {(node, lane, *unpack_liveness(frame)) for node, lane, frame in wire.sent} == {
        (N2, Lane.LIVENESS, ROUND.beat),
        (N3, Lane.LIVENESS, ROUND.beat),
    }
    wire.steps.end()
    assert wire.look_at(5_610) == 0


def test_a_node_that_is_stuck_falls_silent() -> None:
    wire = Wire()
    wire.steps.begin(0, ROUND)
    assert wire.look_at(10_000) == 2
    assert wire.look_at(10_001) == 0


def test_without_a_round_there_is_nothing_to_repeat() -> None:
    wire = Wire()
    wire.steps.begin(0, None)
    assert wire.look_at(500) == 0
