"""Tests for the limits of the passes over the document cache, and for replacing and purging its documents."""

import pytest

from cluster.errors import StaleRoute
from cluster.errors.not_ready import DocumentCold
from cluster.ids import Position
from cluster.shard.model.purge_summary import PurgeRecord
from cluster.shard.persistence import budget, eviction, housekeeping, slice_budget
from cluster.shard.persistence import cache as caching
from cluster.shard.persistence.housekeeping import IDLE_MS, housekeep
from tests.seeds import chance
from tests.shard.apply.operations import offloaded
from tests.shard.persistence.disk import HASHES, KEYS, Disk, name


def test_the_cache_tracks_the_oldest_unsaved_entry_through_every_kind_of_save(monkeypatch):
    monkeypatch.setattr(caching, "SAVED_AT_ONCE", 2)
    monkeypatch.setattr(caching, "TRUNCATION_SAVES_MAX", 3)
    source, disk, unsaved, written = chance(), Disk(KEYS), {}, 0
    for _ in range(150):
        for key in source.choices(KEYS, k=source.randrange(4)):
            disk.change([key])
            unsaved.setdefault(key, disk.index)
        through = disk.index - source.randrange(5)
        due = [key for key, first in unsaved.items() if first <= through]

        with disk.batch() as batch:
            match source.randrange(4):
                case 0:
                    assert disk.cache.save_some(through, batch) == (len(due) <= 2)
                    due = due[:2]
                case 1:
                    disk.cache.save_older_than(through, batch)
                    due = due[:3]
                case 2:
                    assert housekeep(disk.cache, disk.now_ms, disk.index, batch, (), through, lambda: False)
                case 3:
                    assert housekeep(disk.cache, 1e9, disk.index, batch, (), through, lambda: False, has_room=False)
                    assert disk.cache.written_through == written, "a full disk takes no writes that can wait"
                    due = []
            disk.cache.note_written(disk.index, batch)

        unsaved = {key: first for key, first in unsaved.items() if key not in due}
        written = min(unsaved.values(), default=disk.index + 1) - 1
        assert (disk.list_unsaved(), disk.cache.oldest_unsaved()) == (sorted(unsaved), min(unsaved.values(), default=None))
        assert disk.records.written_through() == written
        assert disk.records.newest_saved() == disk.cache.newest_saved >= written


def test_a_snapshot_saves_at_least_one_checkpoint_per_turn_up_to_its_byte_limit(monkeypatch):
    disk = Disk("abcd")
    disk.change("abcd")
    monkeypatch.setattr(caching, "SAVED_BYTES_AT_ONCE", 2 * disk.live("a").record_bytes())
    with disk.batch() as batch:
        assert (disk.cache.save_some(9, batch), disk.list_unsaved()) == (False, ["c", "d"])

        monkeypatch.setattr(caching, "TURN_MS", 0.0)
        assert (disk.cache.save_some(9, batch), disk.list_unsaved()) == (False, ["d"])


def test_a_pass_without_time_does_one_piece_of_work_per_turn_and_finishes(monkeypatch):
    monkeypatch.setattr(eviction, "WEIGHED_AT_ONCE", 1)
    monkeypatch.setattr(housekeeping, "WEIGHED_AT_ONCE", 1)
    disk, progress = Disk(KEYS), []
    disk.change(KEYS[:4])
    disk.cache.narrow((0, HASHES[4]))
    disk.cache.ended = [name("x"), name("y")]
    for key in KEYS[2:4]:
        disk.live(key).touched_ms += 1

    for _ in range(5):
        with disk.batch() as batch:
            is_done = housekeep(disk.cache, disk.now_ms + IDLE_MS, disk.index, batch, (), 0, lambda: True)
        progress.append((len(disk.cache.ended), len(disk.cache.moved), len(disk.cache.unsaved), is_done))
    assert progress == [(1, 2, 4, False), (0, 1, 4, False), (0, 0, 3, False), (0, 0, 2, False), (0, 0, 2, True)]
    assert (disk.cache.housekeeping, disk.cache.written_through) == (None, 3)
    assert disk.cache.size_bytes == sum(disk.live(key).size_bytes() for key in KEYS[:4])


def test_only_ended_documents_that_are_saved_and_unwatched_are_evicted_early():
    disk = Disk("abcd")
    disk.change("b")
    for key in "bcd":
        disk.live(key).instance = None
    disk.cache.ended = [name(key) for key in "abcd"]

    assert eviction.evict_ended(disk.cache, {name("c")}, lambda: False)
    assert list(disk.cache.documents) == [name(key) for key in "abc"]
    assert disk.cache.size_bytes == sum(live.weighed_bytes for live in disk.cache.documents.values())


def test_the_nodes_budget_allows_a_bounded_excess():
    limits = budget.CacheBudget(1_600)
    assert (limits.target_bytes, limits.overrun_bytes) == (1_500, 1_600 + budget.OVERRUN_BYTES)
    for used_bytes, excess_bytes in (100, 0), (9_000, 1):
        limits.used_bytes = used_bytes
        limits.end_pass(1_600 + budget.PINNED_EXCESS_BYTES + excess_bytes)
        assert limits.overrun_bytes == max(1_600, used_bytes) + budget.OVERRUN_BYTES
        assert limits.is_pinned_full == bool(excess_bytes)


@pytest.mark.parametrize(("shares", "reads", "rows"), [(1, False, 256), (8, False, 32), (999, False, 1), (8, True, 16)])
def test_a_slice_pays_for_rows_and_for_lookups_that_find_nothing(shares, reads, rows):
    disk, taken = Disk(), 0
    allowance = disk.cache.begin_slice(shares)
    while taken <= slice_budget.ROWS_MAX and allowance.take_row():
        taken += 1
        if reads:
            disk.cache.read_checkpoint(name("a"))
    assert (taken, allowance.is_spent) == (rows, True)


def test_the_queues_of_the_leader_are_bounded_except_for_watched_documents(monkeypatch):
    monkeypatch.setattr(caching, "TOUCHED_MAX", 2)
    cache = Disk().cache
    for key in "abc":
        cache.touch(name(key))
        cache.want(name(key))
    cache.touch_watched([name("d")])
    assert (cache.next_touched, list(cache.wanted)) == ([*map(name, "abd")], [*map(name, "ab")])


def test_a_split_removes_the_moved_documents_from_every_list():
    disk = Disk(KEYS)
    cache = disk.cache
    disk.change(KEYS)
    for key in KEYS:
        cache.unready.hold(name(key), doubted=True)
        cache.touch(name(key))
        cache.want(name(key))

    cache.narrow((HASHES[1], HASHES[3]))
    for listing in (
        cache.documents,
        cache.unsaved,
        cache.fresh,
        cache.touched,
        cache.unready.held,
        cache.wanted,
        cache.unready.doubts.documents,
    ):
        assert set(listing) == set(map(name, KEYS[1:3]))
    assert cache.size_bytes == sum(live.weighed_bytes for live in cache.living())
    with pytest.raises(StaleRoute):
        cache.find("tally", KEYS[3])
    with disk.batch() as batch:
        assert cache.purge(name(KEYS[0]), 99, batch) is None


@pytest.mark.parametrize("is_cached", [True, False])
def test_a_purge_removes_only_a_checkpoint_that_is_no_newer_than_its_entry(is_cached):
    disk, changed = Disk("a"), []
    disk.change("a")
    if not is_cached:
        disk.save_all()
        disk = disk.restart()
    disk.cache.on_change = changed.append

    with disk.batch() as batch:
        assert disk.cache.purge(name("a"), 1, batch) is None
        assert changed == [disk.cache.purge(name("a"), 2, batch)]
        assert not disk.live("a").alive, "the blank document hides the checkpoint until the write"
        disk.cache.note_purged(PurgeRecord(through=7), batch)
    assert (disk.cache.read_checkpoint(name("a")), disk.list_unsaved(), disk.records.newest_saved()) == (None, [], 7)


def test_an_adopted_checkpoint_replaces_the_document_in_memory_and_on_disk():
    disk, other, changed = Disk("a"), Disk("a"), []
    disk.change("a")
    other.change("aaa")
    disk.cache.on_change = changed.append

    with disk.batch() as batch:
        live = disk.cache.adopt(name("a"), other.live("a").record(), batch)
    assert disk.live("a").record() == disk.cache.read_checkpoint(name("a")) == other.live("a").record()
    assert (changed, disk.list_unsaved(), disk.cache.next_touched) == ([live], [], [name("a")])
    assert disk.cache.size_bytes == live.size_bytes()
    assert [disk.cache.has_living("tally", "a", Position(1, index)) for index in (4, 5)] == [True, False]


def test_a_cold_document_is_recognized_whether_or_not_it_is_cached():
    disk = Disk("ab")
    disk.replay(offloaded(disk)[0])
    disk.save_all()

    for cache in disk.cache, disk.restart().cache:
        assert [cache.is_cold("tally", key) for key in "abc"] == [True, False, False]
        assert [cache.has_living("tally", key) for key in "abc"] == [False, True, False]
        cache.offloading = {name("b"): None}
        for key in "ab":
            with pytest.raises(DocumentCold):
                cache.find("tally", key)
        assert (cache.peek("tally", "a"), cache.peek_with_stubs("tally", "a").pack) == (None, "cold/1")
