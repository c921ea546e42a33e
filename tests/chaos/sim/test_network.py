"""Tests that the simulated network provides the guarantees of TCP."""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable
from functools import partial

import pytest

from chaos.plans.topology import Topology
from chaos.sim.network import SILENCE_MS, Network
from cluster.ids import NodeId
from cluster.node.core.peers.lanes import Lane

A, B = NodeId("n1"), NodeId("n2")


class _Clock:
    def __init__(self) -> None:
        self.now_ms = 0.0
        self.handlers: dict[str, Callable[..., None]] = {}
        self._heap: list[tuple[float, int, str, tuple[object, ...]]] = []
        self._order = 0

    def after(self, delay_ms: float, kind: str, *arguments: object) -> None:
        self._order += 1
        heapq.heappush(self._heap, (self.now_ms + delay_ms, self._order, kind, arguments))

    def run_until(self, ends_ms: float) -> None:
        while self._heap and self._heap[0][0] <= ends_ms:
            self.now_ms, _, kind, arguments = heapq.heappop(self._heap)
            self.handlers[kind](*arguments)
        self.now_ms = ends_ms


class _End:
    up = answers = host_up = True
    generation = 1

    def __init__(self, name: NodeId) -> None:
        self.name = name
        self.generations_met: dict[NodeId, int] = {}
        self.got: list[bytes] = []

    def on_frame(self, sender: NodeId, lane: Lane, frame: bytes) -> None:
        self.got.append(frame)

    def on_connected(self, node: NodeId) -> None:
        pass

    def on_disconnected(self, node: NodeId, refused: bool) -> None:
        raise AssertionError("nothing breaks here")


@pytest.mark.parametrize("seed", range(20))
def test_frames_of_a_lane_stay_ordered_across_repeated_slow_link_partitions(seed: int) -> None:
    clock, source = _Clock(), random.Random(seed)
    network = Network(clock, {A: _End(A), B: (end := _End(B))}, {(A, B): random.Random(seed), (B, A): random.Random(seed)})
    clock.handlers = {"dial": network.dial, "frame": network.arrive, "silence": network.silence}
    clock.handlers["call"] = lambda action: action()
    network.process_new(A)
    clock.run_until(100.0)
    network.links[(A, B)].slow_ms = 50.0
    for _ in range(10):
        start_ms = source.uniform(0, 900)
        clock.after(start_ms, "call", lambda: network.cut((A, B), 1e9))
        clock.after(start_ms + source.uniform(1, 100), "call", lambda: network.mend((A, B)))
    sent = [b"%d" % number for number in range(100)]
    for number, frame in enumerate(sent):
        clock.after(number * 10.0, "call", partial(network.send, A, B, Lane.RAFT, frame, orderly=True))
    clock.run_until(60_000.0)
    assert end.got == sent


def test_a_connection_breaks_when_its_host_returns_without_the_process() -> None:
    clock, sender, receiver = _Clock(), _End(A), _End(B)
    network = Network(clock, {A: sender, B: receiver}, {(A, B): random.Random(1), (B, A): random.Random(2)})
    clock.handlers = {"dial": network.dial, "silence": network.silence}
    network.process_new(A)
    clock.run_until(100.0)
    refusals = []
    sender.on_disconnected = lambda node, refused: refusals.append(refused)
    receiver.up = receiver.answers = False
    network.process_gone(B, host_down=True)
    clock.run_until(100.0 + 2 * SILENCE_MS)
    assert refusals == [False, True]


def _distant(bandwidth=None):
    """Return a clock, a network whose two nodes are 100 ms apart, and when each frame has arrived. A has begun to dial."""
    clock, receiver, arrivals_ms = _Clock(), _End(B), {}
    sources = {(A, B): random.Random(1), (B, A): random.Random(2)}
    network = Network(clock, {A: (sender := _End(A)), B: receiver}, sources, Topology.parse("100", bandwidth))
    clock.handlers = {"dial": network.dial, "frame": network.arrive, "call": lambda action, *given: action(*given)}
    sender.on_disconnected = lambda node, refused: None
    receiver.on_frame = lambda sender, lane, frame: arrivals_ms.update({frame[:1]: clock.now_ms})
    network.process_new(A)
    return clock, network, arrivals_ms


def test_a_connection_costs_three_round_trips_and_a_frame_half_of_one():
    clock, network, arrivals_ms = _distant()
    clock.run_until(300.0)
    assert not network.send(A, B, Lane.RAFT, b"a", orderly=True)
    clock.run_until(400.0)
    assert network.send(A, B, Lane.RAFT, b"b" * 1_000_000, orderly=True)
    clock.run_until(1_000.0)
    assert arrivals_ms == pytest.approx({b"b": 450}, abs=2)


def test_lanes_share_the_bandwidth_equally():
    clock, network, arrivals_ms = _distant("100KB")
    clock.run_until(1_000.0)
    for lane, frame in ((Lane.BULK, b"a" * 100_000), (Lane.BULK, b"b" * 1_000), (Lane.RAFT, b"c" * 10_000)):
        network.send(A, B, lane, frame, orderly=True)
    clock.run_until(1_500.0)
    network.send(A, B, Lane.LIVENESS, b"d" * 1_000, orderly=True)
    clock.run_until(5_000.0)
    assert arrivals_ms == pytest.approx({b"c": 1_250, b"d": 1_570, b"a": 2_160, b"b": 2_170}, abs=2)


@pytest.mark.parametrize("whole", [False, True])
def test_the_frames_of_a_broken_connection_free_their_bandwidth(whole):
    clock, network, arrivals_ms = _distant("100KB")
    clock.run_until(1_000.0)
    network.send(A, B, Lane.BULK, b"a" * 1_000_000, orderly=True)
    link = network.links[A, B]
    network.break_off(link) if whole else network.break_lane(link, Lane.BULK)
    clock.run_until(2_000.0)
    network.send(A, B, Lane.BULK, b"b" * 10_000, orderly=True)
    clock.run_until(60_000.0)
    assert arrivals_ms == pytest.approx({b"b": 2_150}, abs=2)
