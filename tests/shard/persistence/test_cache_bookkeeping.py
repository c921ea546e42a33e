"""Tests for what the cache keeps in step with its checkpoints: indexes, files, lists of documents and the cost of reads."""

from types import SimpleNamespace

import pytest

from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, FREEZE_AFTER_POISON
from cluster.shard.model.failed_commands import NO_FAILURES
from cluster.shard.persistence import failing_documents, slice_budget
from cluster.shard.persistence.cache import LOOKUP_BYTES
from cluster.shard.persistence.snapshot import ShardMetadata, StoredShard
from tests.node.core.tally import BUNDLE
from tests.shard.persistence.disk import HASHES, KEYS, Disk, name
from tests.shard.reads.authored import COUNTER, Authored

FILE = "ab" * 32


def test_the_index_follows_adoptions_and_purges_but_not_into_another_generation():
    shard = Authored(COUNTER, "a")
    cache = shard.cache
    body = shard.live("a").record()
    with shard.batch() as batch:
        cache.purge(name("a"), 9, batch)
        cache.adopt(name("b"), body, batch)
    assert [key for _, key, _ in cache.indexer.store("tally").changes(0, "")] == ["b"]
    cache.switch_generation(1, cache.lineage)
    assert list(cache.indexer.store("tally").changes(0, "")) == []


def test_an_export_that_fails_is_reported_with_the_checkpoint():
    shard = Authored(COUNTER.replace("Line(self.number)", "Line(1 // (self.number - 1))"), "a")
    shard.cache.observer = shard.applier
    shard.put("a", 1)
    assert shard.failures == []
    shard.save_all()
    assert len(shard.failures) == 1


def test_a_file_that_a_command_names_is_requested():
    disk = Disk("a")
    with disk.batch() as batch:
        disk.cache.name_files(disk.live("a"), {FILE: 9}, batch)
    assert disk.files.awaited_files() == [FILE]


def test_a_slice_pays_for_the_checkpoint_the_bundle_and_the_memory_of_a_loaded_document(monkeypatch):
    before = Disk("a")
    cost = LOOKUP_BYTES + len(before.live("a").record()) + len(BUNDLE) + before.restart().live("a").weighed_bytes
    for spare in 0, 1:
        monkeypatch.setattr(slice_budget, "BYTES_MAX", cost + spare)
        disk = before.restart()
        budget = disk.cache.begin_slice()
        disk.live("a")
        assert budget.is_spent == (not spare)


def test_a_split_keeps_the_uncached_documents_that_await_a_check_and_a_discard_frees_the_moved_ones():
    disk = Disk(KEYS[-1:])
    cache = disk.cache
    cache.touch(name(KEYS[0]))
    cache.narrow((0, HASHES[3]))
    assert (list(cache.touched), len(cache.moved)) == ([name(KEYS[0])], 1)
    cache.discard()
    assert not cache.moved


@pytest.mark.parametrize("saves", [False, True])
def test_only_documents_that_still_await_a_repair_are_listed_as_frozen(saves):
    disk = Disk("abc")
    disk.change("abc")
    disk.live("a").frozen = FREEZE_AFTER_POISON
    disk.live("b").frozen = FREEZE_AFTER_DIVERGENCE
    disk.live("c").frozen = FREEZE_AFTER_POISON
    if saves:
        disk.save_all()
    disk.live("c").frozen = ""
    assert disk.cache.list_frozen(9) == [name("a")]


def test_the_failed_commands_of_an_uncached_document_are_read_from_its_checkpoint():
    cache = Disk("a").restart().cache
    assert ([failing_documents.record(cache, name(key)) for key in "ax"], len(cache)) == ([NO_FAILURES, None], 0)


@pytest.mark.parametrize(("written", "logged", "expected"), [(2, 2, 2), (1, 2, 0), (2, 1, 0)])
def test_a_replay_point_survives_a_restart_only_if_the_checkpoints_and_the_log_reach_it(written, logged, expected):
    disk = Disk()
    with disk.turn() as turn:
        disk.stored.save_metadata(ShardMetadata(replay_point=2), turn)
        disk.cache.note_written(written, turn.batch)
    assert disk.stored.replay_point == 2

    log = SimpleNamespace(last_index=logged, snapshot=disk.log.snapshot)
    assert StoredShard(disk.records, disk.history, log, disk.cache, disk.programs, disk.files).replay_point == expected
