"""When a node runs full garbage collections."""

from __future__ import annotations

import itertools

import pytest

from cluster.node.watchdogs import gc_schedule

MIB = 1 << 20
LIVE = 100 * MIB


class Heap:
    """A stand-in for the process, whose garbage only a full collection frees. Small objects stay resident when freed."""

    def __init__(self) -> None:
        self.live, self.small, self.large, self.free, self.small_peak, self.pauses = LIVE, 0, 0, 0, 0, 0
        self.clock = itertools.count(0, 20)

    def getallocatedblocks(self) -> int:
        return self.small // gc_schedule.BLOCK_BYTES

    def resident_bytes(self) -> int:
        self.small_peak = max(self.small_peak, self.small)
        return self.live + self.small_peak + self.large + self.free

    def release_free_memory(self) -> None:
        self.free = 0

    def collect(self, generation: int = 2) -> None:
        if generation == 2:
            self.free += self.large
            self.small, self.large, self.pauses = 0, 0, self.pauses + 1


@pytest.fixture
def heap(monkeypatch):
    heap = Heap()
    monkeypatch.setattr(gc_schedule, "gc", heap)
    monkeypatch.setattr(gc_schedule, "sys", heap)
    monkeypatch.setattr(gc_schedule, "resident_bytes", heap.resident_bytes)
    monkeypatch.setattr(gc_schedule, "release_free_memory", heap.release_free_memory)
    return heap


@pytest.mark.parametrize("kind", ["small", "large", "free"])
@pytest.mark.parametrize(("delay_ms", "grown_max"), [(0, 70 * MIB), (100, 38 * MIB)], ids=["busy", "idle"])
def test_garbage_is_bounded_in_bytes(heap, kind, delay_ms, grown_max) -> None:
    collector = gc_schedule.GcScheduler()
    for _ in range(3_000):
        setattr(heap, kind, getattr(heap, kind) + MIB)
        collector.after_turn(next(heap.clock))
        collector.before_wait(delay_ms)
        assert heap.resident_bytes() < LIVE + grown_max


def test_a_busy_node_does_not_pause_for_memory_that_is_already_free(heap) -> None:
    collector = gc_schedule.GcScheduler()
    for _ in range(300):
        heap.free += MIB
        collector.after_turn(next(heap.clock))
    assert heap.pauses == 0


def test_the_pauses_of_a_growing_node_are_logarithmic_in_its_memory(heap) -> None:
    collector = gc_schedule.GcScheduler()
    while heap.live < 20 * LIVE:
        heap.live += MIB
        collector.after_turn(next(heap.clock))
    assert heap.pauses == 11


def test_an_idle_node_frees_what_died_without_growth(heap) -> None:
    collector = gc_schedule.GcScheduler()
    heap.live = heap.large = LIVE // 2
    for _ in range(gc_schedule.FULL_EVERY_TURNS + 1):
        collector.after_turn(next(heap.clock))
        collector.before_wait(100)
    assert (heap.large, heap.pauses) == (0, 1)
