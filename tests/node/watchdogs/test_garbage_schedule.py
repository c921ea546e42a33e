"""Tests that a node collects its whole heap only to stay within its memory bound."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.node.watchdogs import gc_schedule

MIB = 1 << 20
BOUND = 1024 * MIB


class Heap:
    """A stand-in for the process, whose leaks only a full collection frees. Small objects stay resident when freed."""

    def __init__(self) -> None:
        self.live, self.small, self.large, self.free, self.small_peak, self.pauses = 100 * MIB, 0, 0, 0, 0, 0
        self.is_frozen = False

    def resident_bytes(self) -> int:
        self.small_peak = max(self.small_peak, self.small)
        return self.live + self.small_peak + self.large + self.free

    def release_free_memory(self) -> None:
        self.free = 0

    def disable(self) -> None:
        pass

    def freeze(self) -> None:
        self.is_frozen = True

    def unfreeze(self) -> None:
        self.is_frozen = False

    def collect(self) -> int:
        if self.is_frozen:
            return 0
        freed = self.small // 64 + self.large // MIB
        self.free += self.large
        self.small, self.large, self.pauses = 0, 0, self.pauses + 1
        return freed

    def grow(self, kind: str, mebibytes: int) -> int:
        """Run a node that allocates one mebibyte per turn, and return its peak memory."""
        collector = gc_schedule.GcScheduler()
        collector.start(BOUND)
        peak = self.pauses = 0
        for turn in range(mebibytes):
            setattr(self, kind, getattr(self, kind) + MIB)
            peak = max(peak, self.resident_bytes())
            collector.after_turn(turn * 20)
        return peak


@pytest.fixture
def heap(monkeypatch):
    heap = Heap()
    monkeypatch.setattr(gc_schedule, "gc", heap)
    monkeypatch.setattr(gc_schedule, "resident_bytes", heap.resident_bytes)
    monkeypatch.setattr(gc_schedule, "release_free_memory", heap.release_free_memory)
    monkeypatch.setattr(gc_schedule, "collect_young", lambda now_ms: None)
    monkeypatch.setattr(gc_schedule, "Thread", lambda target, **_: SimpleNamespace(start=target, is_alive=lambda: False))
    return heap


def test_a_node_that_grows_within_its_bound_never_pauses(heap) -> None:
    heap.grow("live", 850)
    assert heap.pauses == 0


def test_free_memory_is_released_without_a_pause(heap) -> None:
    assert heap.grow("free", 3_000) < 150 * MIB
    assert heap.pauses == 0


@pytest.mark.parametrize("kind", ["small", "large"])
def test_an_unforeseen_leak_is_logged_and_stays_within_the_bound(heap, kind, caplog) -> None:
    assert heap.grow(kind, 4_000) <= BOUND
    assert heap.pauses == caplog.text.count("full garbage collection") == 4


def test_the_pauses_of_a_node_beyond_its_bound_are_logarithmic_in_its_memory(heap) -> None:
    heap.grow("live", 10_000)
    assert heap.pauses <= 11
