"""Tests for the survey and the builds that index checkpoints which arrived without an index, and for single entries."""

import pytest

from cluster.ids import DocumentId
from cluster.shard.indexes import indexer as indexing
from cluster.shard.indexes.indexer import Indexer
from cluster.shard.indexes.store import NO_ENTRY
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.model.document import decode_record
from tests.node.core.alarm_cluster import AnyLoader
from tests.shard.persistence.disk import KEYS, Disk, name
from tests.shard.reads.authored import COUNTER, Authored


@pytest.fixture(scope="module")
def source():
    return Authored(COUNTER, "a")


def restore(source, spaces, *, has_code=True):
    """Return a replica with checkpoints but no index. In each space, "x" is a document with exports and "." one without."""
    disk, bodies = Disk(loader=AnyLoader()), {"x": source.live("a").record(), ".": Disk("a").live("a").record()}
    if has_code:
        disk.store_code(source.bundle)
    with disk.batch() as batch:
        for space, kinds in spaces.items():
            for key, kind in zip(sorted(KEYS), kinds, strict=False):
                disk.records.put(batch, 0, DocumentId(space, key), bodies[kind])
    return disk, reopen(disk)


def reopen(disk, end=HASH_SPACE):
    return Indexer(disk.records, 0, disk.programs, end)


def build(disk, indexer, slices=99):
    for _ in range(slices):
        if indexer.is_busy:
            with disk.batch() as batch:
                indexer.build(batch)


def list_keys(indexer, space="tally"):
    return sorted(key for _, key, _ in indexer.store(space).changes(0, ""))


def test_the_survey_samples_each_space_once_and_builds_those_with_exports(source):
    disk, indexer = restore(source, {"early": "...x", "late": "....x", "none": "..", "tally": "xx"})
    assert (indexer.is_busy, indexer.has_indexes, indexer.building) == (True, False, ())
    build(disk, indexer)

    indexer = reopen(disk)
    assert [len(list_keys(indexer, space)) for space in ("early", "late", "none", "tally")] == [4, 0, 0, 2]
    assert (indexer.is_unfinished, indexer.has_indexes, reopen(Disk()).is_busy) == (False, True, False)


def test_builds_take_turns_resume_after_a_restart_and_count_as_long_until_they_end(source, monkeypatch):
    monkeypatch.setattr(indexing, "SLICE_BYTES", 1)
    disk, indexer = restore(source, {"other": "xxxx", "tally": "xxxx"})
    assert [indexer.require(space) for space in ("other", "tally")] == [False, False]
    for slices, is_long in (2, False), (1, True):
        build(disk, indexer, slices)
        indexer.count_round()
        assert indexer.is_build_long == is_long
    assert (list_keys(indexer, "other"), list_keys(indexer)) == (["a"], ["a"])

    indexer = reopen(disk)
    assert sorted(indexer.building) == ["other", "tally"]
    for _ in range(3):
        build(disk, indexer, 1)
        indexer.count_round()
    assert (indexer.is_build_long, list_keys(indexer)) == (True, ["a", "b"])
    build(disk, indexer)
    assert (indexer.building, indexer.is_build_long, list_keys(indexer)) == ((), False, list("abcd"))


def test_a_build_skips_a_turn_that_writes_checkpoints(source):
    disk, indexer = restore(source, {"tally": "x"})
    with disk.batch() as batch:
        disk.records.put(batch, 0, name("b"), source.live("a").record())
        indexer.build(batch)
    assert not indexer.has_indexes


def test_a_build_that_lacked_code_repeats_once_it_arrives(source):
    disk, indexer = restore(source, {"tally": "xx"}, has_code=False)
    build(disk, indexer)
    indexer = reopen(disk)
    indexer.retry_code()
    assert (indexer.is_busy, indexer.is_unfinished, indexer.progress["tally"].lacking) == (False, True, (source.code_hash,))
    assert (indexer.store("tally").entry("a").digest, indexer.store("tally").entry("a").parts) == (b"", {})

    disk.store_code(source.bundle)
    indexer.retry_code()
    build(disk, indexer)
    assert (indexer.is_unfinished, list(indexer.store("tally").entry("a").parts)) == (False, ["Lines"])


def test_an_entry_stays_stale_until_it_is_amended_or_its_document_is_deleted():
    shard = Authored(COUNTER, "a")
    indexer, live = shard.cache.indexer, shard.live("a")
    with shard.batch() as batch:
        assert indexer.update(batch, name("a"), decode_record(live.record())) is None
        assert indexer.amend(batch, name("x"), is_stale=True) is None
        assert [each.is_stale for each in indexer.amend(batch, name("a"), is_stale=True)] == [False, True]
        assert indexer.amend(batch, name("a")) is None

        live.applied_through += 1
        old, new = indexer.update(batch, name("a"), live)
        assert (new.is_stale, new.number, new.parts, new.position) == (True, old.number, old.parts, old.position + 1)

        live.instance, live.shown = None, b""
        _, new = indexer.update(batch, name("a"), live)
        assert (new.is_stale, new.code_hash, new.parts) == (False, b"", {})
        assert indexer.amend(batch, name("a"), is_stale=True) is None
        assert indexer.update(batch, name("a"), None)[1] is NO_ENTRY
