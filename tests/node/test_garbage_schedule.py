"""When a node runs full garbage collections."""

from __future__ import annotations

import pytest

from cluster.node import garbage

LIVE = 100_000


class Heap:
    """A stand-in for `gc` and `sys` whose garbage only a full collection frees."""

    def __init__(self) -> None:
        self.live, self.dead, self.pauses = LIVE, 0, 0

    def getallocatedblocks(self) -> int:
        return self.live + self.dead

    def collect(self, generation: int = 2) -> None:
        if generation == 2:
            self.dead, self.pauses = 0, self.pauses + 1


@pytest.fixture
def heap(monkeypatch):
    heap = Heap()
    monkeypatch.setattr(garbage, "gc", heap)
    monkeypatch.setattr(garbage, "sys", heap)
    return heap


@pytest.mark.parametrize(("delay_ms", "dead_max"), [(0, 1.1 * LIVE), (100, 0.3 * LIVE)], ids=["busy", "idle"])
def test_garbage_is_bounded_by_the_live_heap(heap, delay_ms, dead_max) -> None:
    collector = garbage.Collector()
    for _ in range(30_000):
        heap.dead += 10
        collector.after_turn()
        collector.before_wait(delay_ms)
        assert heap.dead < dead_max


def test_a_busy_node_pauses_once_each_time_its_heap_doubles(heap) -> None:
    collector = garbage.Collector()
    while heap.live < 20 * LIVE:
        heap.live += 50
        collector.after_turn()
    assert heap.pauses == 4


def test_an_idle_node_frees_what_died_without_growth(heap) -> None:
    collector = garbage.Collector()
    heap.live = heap.dead = LIVE // 2
    for _ in range(garbage.FULL_EVERY_TURNS + 1):
        collector.after_turn()
        collector.before_wait(100)
    assert (heap.dead, heap.pauses) == (0, 1)
