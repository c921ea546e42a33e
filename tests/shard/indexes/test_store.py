"""Tests that the keys of an index follow its entries, and that an index is dropped with its space."""

from collections import Counter
from itertools import product
from types import SimpleNamespace

import pytest

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId
from cluster.shard.indexes import store as storing
from cluster.shard.indexes.indexer import Indexer
from cluster.shard.indexes.store import NO_ENTRY, Entry, IndexDamaged, IndexStore
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.model.document import decode_record
from cluster.shard.model.link_freshness import EMPTY_COPY
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.memory import MemoryEngine
from tests.node.core.clients import office
from tests.seeds import chance
from tests.shard.apply.operations import offloaded
from tests.shard.indexes.stored import StoredIndex, declare
from tests.shard.persistence.disk import Disk, name
from tests.shard.reads.authored import COUNTER, Authored

CODES, LINKS, DIGESTS = [b"x" * 32, b"y" * 32], ["a/b", "a/bc", "b/a"], [bytes(16), b"m" * 16, b"\xff" * 16]


def test_every_query_agrees_with_the_entries(monkeypatch):
    monkeypatch.setattr(storing, "SCAN_PAIRS", 2)
    source, disk, entries = chance(), Disk(), {}
    store = IndexStore(disk.engine, b"index")
    for position in range(1, 150):
        key, code, link, digest = (source.choice(each) for each in ("abcde", CODES, LINKS, DIGESTS))
        with disk.batch() as batch:
            old, new = entries.pop(key, NO_ENTRY), NO_ENTRY
            if source.random() < 0.8:
                number, links = old.number or store.take_number(batch), {source.choice(LINKS): source.choice(DIGESTS)}
                new = entries[key] = Entry(key, number, position, code, b"", {}, source.randrange(2), position % 3 == 0, links)
            store.replace(batch, old, new)

        ordered, census = sorted(entries.values(), key=lambda each: each.key), store.census(1)
        assert store.entry(key) == new
        assert list(store.running(code)) == [each.key for each in ordered if each.code_hash == code]
        assert list(store.withheld()) == [each.key for each in ordered if each.is_stale]
        assert list(store.sources()) == [one for one in LINKS if any(one in each.links for each in ordered)]
        assert store.has_source(link) == any(link in each.links for each in ordered)
        assert sorted(store.differing(link, digest)) == [each.key for each in ordered if each.links.get(link, digest) != digest]
        assert list(store.changes(0, "")) == [(each.position, each.key, each.number) for each in entries.values()]
        assert store.last_position() == max((each.position for each in ordered), default=0)
        assert census.codes == Counter(each.code_hash for each in ordered if not each.segment)
        assert census.stale == sum(each.is_stale for each in ordered if not each.segment)


def test_the_index_of_a_deleted_space_does_not_return_after_a_restart():
    shard = Authored(COUNTER, "a")
    assert shard.restart().cache.indexer.building == ("tally",)

    with shard.batch() as batch:
        shard.cache.indexer.drop(batch, "tally")
    for indexer in shard.cache.indexer, shard.restart().cache.indexer:
        assert (indexer.has_indexes, indexer.store("tally").entry("a")) == (False, NO_ENTRY)


def test_a_cold_document_keeps_its_known_links_and_otherwise_depends_on_all_sources():
    shard = Authored(office.SOURCE, "a")
    shard.apply(shard.message("a", "join", parent="org"))
    shard.save_all()
    known = shard.cache.indexer.store("tally").entry("a").links
    assert [link.rpartition("/")[2] for link in known] == ["org"]
    shard.replay(offloaded(shard)[0])
    shard.save_all()
    assert shard.cache.indexer.store("tally").entry("a").links == known

    with shard.batch() as batch:
        rebuilt = Indexer(shard.records, 1, shard.programs, HASH_SPACE)
        _, entry = rebuilt.update(batch, name("a"), decode_record(shard.live("a").record()))
    assert entry.links == {link.partition("/")[0]: EMPTY_COPY for link in known}


def test_only_a_write_to_its_own_keys_changes_an_index():
    store = IndexStore(MemoryEngine(), b"index")
    for family, key in product([Family.WAITS, Family.RECORDS], [b"index-a", b"other"]):
        batch = Batch()
        batch.put(family, key, b"")
        assert store.is_changed_by(batch) == ((family, key) == (Family.WAITS, b"index-a"))


@pytest.mark.parametrize("read", [IndexStore.last_position, lambda store: list(store.withheld())])
def test_a_failed_scan_is_damage_of_the_index_and_not_of_the_replica(read):
    def fail(*arguments, **options):
        raise StorageDamaged("a block is corrupt")

    with pytest.raises(IndexDamaged):
        read(IndexStore(SimpleNamespace(scan=fail, scan_keys=fail), b"index"))


def test_a_cohort_counts_its_empty_and_its_stale_documents():
    shard = StoredIndex(declare("n: int", "all = measure.count()"))
    shard.put("empty", None)
    shard.put("stale", {"n": 1})
    batch = Batch()
    shard.indexer.amend(batch, DocumentId("items", "stale"), is_stale=True)
    shard.engine.write(batch)
    assert [each.sums for each in shard.store.census(HASH_SPACE).cohorts] == [{storing.EMPTY: 1, storing.STALE: 1}]


def test_a_prefix_ranks_a_document_by_its_heaviest_word_and_forgets_a_replaced_text():
    shard = StoredIndex(declare("n: int; text: str", 'best = measure.index("n", words="text", ranked=True)'))
    for key, text in {"heavy": "team team team tear", "light": "team team pie pie", "gone": "team"}.items():
        shard.put(key, {"n": 1, "text": text})
    shard.put("gone", {"n": 1, "text": "pie"})
    index = shard.aggregate.indexes["best"].id
    (weights,) = shard.store.postings(index, b"tea", 9, is_ranked=True)
    (heaviest,) = shard.store.postings(index, b"team" + storing.SEPARATOR, 9, is_ranked=True)
    assert (weights, set(weights)) == (heaviest, {shard.store.entry(key).number for key in ("heavy", "light")})
