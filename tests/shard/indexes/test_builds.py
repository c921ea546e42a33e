"""Tests for the survey and the builds that index checkpoints which arrived without an index, and for single entries."""

from types import SimpleNamespace

import pytest

from cluster.errors import CodeMissing, InvalidBundle
from cluster.ids import DocumentId
from cluster.shard.indexes import indexer as indexing
from cluster.shard.indexes.indexer import Indexer
from cluster.shard.indexes.store import NO_ENTRY
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Split
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.split_data import GENERATION, SplitStaging
from cluster.shard.storage.engine import Family
from tests.node.core.alarm_cluster import AnyLoader
from tests.shard.parts import SHARD
from tests.shard.persistence.disk import HASHES, KEYS, Disk, name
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


def test_a_space_without_exports_gets_no_index():
    disk = Disk("a")
    with disk.batch() as batch:
        assert [disk.cache.indexer.update(batch, name("a"), state) for state in (disk.live("a"), None)] == [None, None]
    assert not disk.cache.indexer.has_indexes


def test_a_build_that_the_survey_has_started_survives_a_restart(source):
    disk, indexer = restore(source, {"tally": "x"})
    build(disk, indexer, 1)
    assert reopen(disk).building == ("tally",)


def test_the_survey_reads_no_more_of_a_space_than_one_slice(source, monkeypatch):
    monkeypatch.setattr(indexing, "SLICE_BYTES", 1)
    disk, indexer = restore(source, {"tally": ".x"})
    build(disk, indexer)
    assert (indexer.is_busy, indexer.has_indexes) == (False, False)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_range_that_shrinks_without_a_segment_is_rebuilt_without_the_documents_that_left(source, restarts):
    disk, indexer = restore(source, {"tally": "x" * len(KEYS)})
    build(disk, indexer)
    if restarts:
        indexer = reopen(disk, HASHES[3])
    else:
        disk.cache.indexer = indexer
        disk.cache.narrow((0, HASHES[3]))
    assert indexer.building == ("tally",)
    build(disk, indexer)
    assert list_keys(indexer) == sorted(KEYS[:3])


def test_both_halves_of_a_split_have_complete_indexes_at_once_and_after_a_restart(source):
    disk, _ = restore(source, {"tally": "x" * len(KEYS)})
    cache = disk.cache
    cache.indexer = reopen(disk)
    build(disk, cache.indexer)
    target = disk.records.beside(SHARD + 1)
    staging = SplitStaging(Split(SHARD, HASHES[3], SHARD + 1), HASH_SPACE, disk.records, target, cache)
    while not staging.copied:
        with disk.batch() as batch:
            staging.step(batch)
    with disk.batch() as batch:
        staging.finish(batch)
    cache.narrow((0, HASHES[3]))

    for parent in cache.indexer, reopen(disk, HASHES[3]):
        assert (parent.require("tally"), parent.store("tally").census(HASHES[3]).codes.total()) == (True, 3)
    child = Indexer(target, GENERATION, disk.programs, HASH_SPACE)
    assert (child.require("tally"), list_keys(child)) == (True, sorted(KEYS[3:]))


def test_an_index_is_incomplete_while_its_code_compiles_but_not_once_that_has_failed(source):
    errors = [CodeMissing("compiling")]

    def load(bundle):
        raise errors[-1]

    disk, _ = restore(source, {"tally": "x"})
    disk.programs = ProgramCache(disk.bundles, SimpleNamespace(load=load), {})
    indexer = reopen(disk)
    build(disk, indexer)
    for _ in range(indexing.LONG_BUILD_ROUNDS):
        indexer.count_round()
    assert (indexer.building, indexer.is_building, indexer.is_build_long) == (("tally",), True, True)

    errors.append(InvalidBundle("unsupported"))
    indexer.retry_code()
    indexer.count_round()
    assert (indexer.building, indexer.is_building, indexer.is_build_long) == ((), False, False)


def test_a_complete_index_remembers_that_a_later_document_lacked_its_code(source):
    disk, indexer = restore(source, {}, has_code=False)
    indexer.require("tally")
    build(disk, indexer)
    with disk.batch() as batch:
        indexer.update(batch, name("a"), decode_record(source.live("a").record()))
    assert (indexer.is_building, reopen(disk).is_unfinished) == (False, True)


@pytest.mark.parametrize("is_known", [False, True])
def test_the_first_write_that_knows_of_corruption_clears_the_indexes(source, is_known):
    writes = [lambda indexer, batch: indexer.update(batch, name("a"), None)]
    writes.append(Indexer.build if is_known else lambda indexer, batch: indexer.amend(batch, name("a")))
    for write in writes:
        disk, indexer = restore(source, {"tally": "xx"})
        build(disk, indexer)
        with disk.batch() as batch:  # so that no build restores the entries
            for key in "ab":
                disk.records.delete(batch, 0, name(key))
        if is_known:
            indexer.note_damage()
        else:
            disk.corrupt(Family.WAITS, lambda key, value: True)
        with disk.batch() as batch:
            write(indexer, batch)
        assert (list_keys(indexer), indexer.failures) == ([], 1)
