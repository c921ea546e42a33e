"""Tests that a node collects its whole heap only to stay within its memory bound."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.node.watchdogs import gc_schedule, run_garbage

MIB = 1 << 20
BOUND = 1024 * MIB


class Heap:
    """A stand-in for the process, whose leaks only a full collection frees. Small objects stay resident when freed."""

    def __init__(self) -> None:
        self.live, self.small, self.large, self.free, self.small_peak, self.pauses = 100 * MIB, 0, 0, 0, 0, 0
        self.is_frozen = False
        self.collector, self.now_ms = gc_schedule.GcScheduler(), 0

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

    def grow(self, kind: str, turns: int, step: int = MIB, turn_ms: int = 20) -> int:
        """Run a node that allocates `step` bytes per turn, and return its peak memory."""
        peak = self.pauses = 0
        for _ in range(turns):
            setattr(self, kind, getattr(self, kind) + step)
            peak = max(peak, self.resident_bytes())
            self.now_ms += turn_ms
            self.collector.after_turn(self.now_ms)
        return peak


@pytest.fixture
def heap(monkeypatch):
    heap = Heap()
    monkeypatch.setattr(gc_schedule, "gc", heap)
    monkeypatch.setattr(gc_schedule, "resident_bytes", heap.resident_bytes)
    monkeypatch.setattr(gc_schedule, "release_free_memory", heap.release_free_memory)
    monkeypatch.setattr(run_garbage, "collect_young", lambda now_ms: None)
    monkeypatch.setattr(gc_schedule, "Thread", lambda target, **_: SimpleNamespace(start=target, is_alive=lambda: False))
    heap.collector.start(BOUND)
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


@pytest.mark.parametrize("kind", ["small", "large"])
@pytest.mark.parametrize("live_mib", range(700, 1_000, 40))
def test_a_leak_stays_within_the_bound_however_much_memory_is_in_use(heap, kind, live_mib) -> None:
    heap.grow("live", live_mib - 100)
    assert heap.grow(kind, 3 * (BOUND // MIB - live_mib), turn_ms=100) <= BOUND


def test_the_bound_applies_again_once_the_memory_in_use_has_shrunk(heap) -> None:
    heap.grow("live", 2_000)
    heap.grow("live", 2_000, -MIB)
    assert heap.grow("large", 4_000) <= BOUND


def test_a_slow_leak_beyond_the_bound_is_freed_after_each_cooldown(heap) -> None:
    heap.grow("live", 2_000)
    assert heap.grow("large", 600, turn_ms=1_000) <= heap.live + 64 * MIB
    assert heap.pauses <= 10


def test_a_node_beyond_its_bound_pauses_rarely_and_only_while_it_grows(heap) -> None:
    heap.grow("live", 10_000)
    assert heap.pauses <= 12
    heap.grow("live", 3_600, step=0, turn_ms=1_000)
    assert heap.pauses <= 1


def test_what_full_collections_free_is_counted(heap) -> None:
    heap.grow("large", 2_000)
    freed, counts = 2_000 * MIB - heap.large, heap.collector
    assert (counts.full_collections, counts.freed_objects, counts.freed_bytes) == (2, freed // MIB, freed)


@pytest.mark.parametrize(("portions", "left"), [(3, 0), (10, 6)])
def test_a_turn_frees_discarded_states_for_a_limited_time(heap, monkeypatch, portions, left) -> None:
    discarded = SimpleNamespace(waiting=[None] * portions)
    discarded.free_portion = discarded.waiting.pop
    clock = SimpleNamespace(monotonic=lambda: (portions - len(discarded.waiting)) * gc_schedule.FREEING_S / 4)
    monkeypatch.setattr(gc_schedule, "DISCARDED", discarded)
    monkeypatch.setattr(gc_schedule, "time", clock)
    heap.collector.after_turn(0)
    assert len(discarded.waiting) == left


@pytest.mark.parametrize(("portions", "is_paused", "first_ms"), [(3, False, 3), (99, False, 20), (3, True, 0)])
def test_the_collection_after_a_run_waits_briefly_for_its_values_to_be_freed(heap, monkeypatch, portions, is_paused, first_ms):
    discarded = SimpleNamespace(waiting=[None] * portions)
    discarded.free_portion = discarded.waiting.pop
    clock = SimpleNamespace(monotonic=lambda: 2 * (portions - len(discarded.waiting)) * gc_schedule.FREEING_S)
    collected_ms = []
    monkeypatch.setattr(gc_schedule, "DISCARDED", discarded)
    monkeypatch.setattr(gc_schedule, "FIBERS", SimpleNamespace(paused=is_paused))
    monkeypatch.setattr(gc_schedule, "time", clock)
    monkeypatch.setattr(run_garbage, "collect_young", collected_ms.append)
    for now_ms in range(30):
        heap.collector.after_turn(now_ms)
    assert collected_ms[0] == first_ms


@pytest.mark.parametrize(
    ("remaining_mib", "limit_mib"), [(0, 960), (970, 1_008), (1_000, 1_016), (1_008, 1_024), (1_200, 1_500)]
)
def test_the_memory_that_a_collection_left_determines_the_next_threshold(heap, remaining_mib, limit_mib) -> None:
    """Without a collection it is the headroom. During a cooldown it is the margin, or growth once the bound is reached."""
    if remaining_mib:
        heap.live = remaining_mib * MIB
        heap.grow("live", 2, step=0, turn_ms=100)
        assert heap.pauses == 1
    heap.live = limit_mib * MIB
    heap.grow("live", 4, step=0, turn_ms=100)
    assert heap.pauses == 0
    heap.grow("live", 2, step=1, turn_ms=100)
    assert heap.pauses == 1


@pytest.mark.parametrize(("freed", "waited_ms"), [(-1, gc_schedule.COOLDOWN_MS_MIN), (0, 0)])
def test_only_a_collection_that_frees_few_objects_starts_a_cooldown(heap, monkeypatch, freed, waited_ms) -> None:
    monkeypatch.setattr(gc_schedule, "time", SimpleNamespace(monotonic=lambda: 0))
    heap.live = 970 * MIB
    heap.small = (gc_schedule.LEAKED_OBJECTS_MIN + freed) * 64
    heap.grow("live", 2, step=0, turn_ms=100)
    assert heap.pauses == 1
    heap.grow("live", 1, turn_ms=max(100, waited_ms))
    heap.grow("live", 1, turn_ms=100)
    assert heap.pauses == 1


def test_free_pages_are_released_after_a_fixed_growth_since_the_last_collection(heap) -> None:
    heap.large = 900 * MIB
    heap.grow("live", 1, step=0, turn_ms=100)
    heap.grow("live", 1, step=0, turn_ms=100)
    assert heap.pauses == 1
    heap.grow("free", 1, gc_schedule.RELEASED_EVERY_BYTES, turn_ms=100)
    assert heap.free == gc_schedule.RELEASED_EVERY_BYTES
    heap.grow("free", 1, 1, turn_ms=100)
    assert heap.free == 0
