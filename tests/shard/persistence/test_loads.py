"""Tests for the order and the limits of sliced loads, and for loads that fail."""

import pytest

from cluster.errors import StorageDamaged
from cluster.errors.not_ready import DocumentLoading
from cluster.shard.persistence import loads
from cluster.shard.persistence.budget import CacheBudget
from tests.documents.pauses import pausing
from tests.shard.persistence.disk import Disk, name


@pytest.fixture
def disk(monkeypatch):
    """A replica that has requested the loads of `a` and `b`."""
    monkeypatch.setattr(loads, "SLICE_BYTES", 0)
    disk = Disk("abcd").restart()
    with pausing():
        for key in "ab":
            with pytest.raises(DocumentLoading):
                disk.cache.get(*name(key), waits=True)
        yield disk


def test_loads_take_turns_and_each_wakes_its_shard_when_it_ends(disk):
    cache = disk.cache
    first, second = cache.unready.loads.values()
    assert [loads.advance(cache, load, 0.0) for load in (second, first)] == [False, False]
    assert (loads.next_load(cache.budget), cache.reads.scheduler.notified) == (second, {})
    assert loads.advance(cache, second, 0.0)
    assert list(cache.reads.scheduler.notified) == [second.shard]

    assert cache.budget.loaded_bytes == disk.live("b").weighed_bytes
    cache.budget.end_pass(0)
    assert cache.budget.loaded_bytes == 0


@pytest.mark.parametrize(("overrun", "excess", "starts"), [(0, 0, True), (1, 0, False), (0, 1, False)])
def test_another_load_starts_unless_a_limit_on_memory_is_exceeded(overrun, excess, starts):
    budget = CacheBudget(400)
    running = loads.Load(name("a"), 1, None, 60, fiber=object())
    queued = loads.Load(name("b"), 1, None, 40 + excess)
    budget.loads = dict.fromkeys([running, queued])
    budget.used_bytes = budget.overrun_bytes + overrun
    assert loads.next_load(budget) is (queued if starts else running)


def test_only_the_documents_of_an_entry_that_waits_for_a_load_are_reserved(disk):
    disk.cache.unready.loads[name("a")].entry = [name("a"), name("c")]
    assert [disk.cache.unready.is_reserved(disk.live(key), 5_000.0) for key in "cd"] == [True, False]


def test_a_load_whose_checkpoint_has_disappeared_is_dropped_as_damage(disk):
    with disk.batch() as batch:
        disk.records.delete(batch, 0, name("b"))
    with pytest.raises(StorageDamaged, match="has disappeared"):
        loads.advance(disk.cache, disk.cache.unready.loads[name("b")], 0.0)
    assert list(disk.cache.unready.loads) == [name("a")]


def test_only_a_load_that_was_queued_behind_another_reads_its_checkpoint_again(disk):
    cache = disk.cache
    has_read = []
    for load in list(cache.unready.loads.values()):
        before = cache.budget.read_bytes
        assert not loads.advance(cache, load, 0.0)
        has_read.append(cache.budget.read_bytes > before)
    assert has_read == [False, True]


def test_a_checkpoint_that_breaks_an_invariant_is_damage():
    body = Disk("a").live("a").record()
    with pytest.raises(StorageDamaged, match="cannot be loaded"):
        loads.restore(name("a"), body, None)
