"""Tests that a document is withheld from aggregates exactly while a copy that its exports read is unconfirmed."""

import math

import pytest
from msgspec.structs import replace

from cluster.shard.indexes.store import NO_ENTRY, Entry
from cluster.shard.model.link_freshness import EMPTY_COPY, GRACE_MS, SHARED, Freshness
from cluster.shard.reads.counted_links import PATIENCE_MS, CountedLinks
from tests.shard.persistence.disk import Disk, name

LINK, OLD, NEW = "org.staff/x", b"1" * 16, b"2" * 16


class Leader(Disk):
    """A shard whose index has one document for each of these copies of a source."""

    def __init__(self, **copies):
        super().__init__()
        self.store, self.freshness = self.cache.indexer.store("tally"), self.checks.get_freshness()
        with self.batch() as batch:
            for key, digest in copies.items():
                self.store.replace(
                    batch, NO_ENTRY, Entry(key, self.store.take_number(batch), 1, bytes(32), links={LINK: digest})
                )
        self.links = CountedLinks("tally", self.store, self.checks)
        self.advance()

    def amend(self, key, index=0, **changes):
        old = self.store.entry(key)
        with self.batch() as batch:
            self.store.replace(batch, old, new := replace(old, **changes))
        self.links.note_entry(old, new, index)

    def advance(self, now_ms=0.0):
        """Do the pending work, and return the keys of the withheld documents."""
        while self.links.is_busy or self.links.deadline_ms <= now_ms:
            with self.batch() as batch:
                verdicts = list(self.links.advance({"b": 12}, now_ms, batch))
            for key, is_stale in verdicts:
                self.amend(key, is_stale=is_stale)
        return list(self.store.withheld())

    def report(self, freshness, digest, index=0):
        self.links.note_source(LINK, freshness, digest, index)
        return self.advance()


def test_one_shared_watch_confirms_equal_copies_and_the_others_are_followed_for_a_limited_time():
    leader = Leader(a=NEW, b=OLD)
    links = leader.links
    leader.report(Freshness.CONFIRMING, b"")
    assert (list(leader.freshness.requested), links.delays(0)) == ([name(SHARED + LINK)], True)

    assert leader.report(Freshness.CURRENT, NEW, 9) == []
    assert (list(leader.freshness.requested)[1:], list(links.followed), links.delays(0)) == ([name("b")], ["b"], True)
    assert (leader.advance(PATIENCE_MS - 1), links.deadline_ms) == ([], PATIENCE_MS)
    assert (leader.advance(PATIENCE_MS), links.delays(99), links.deadline_ms) == (["b"], False, math.inf)

    leader.amend("b", 12, links={LINK: NEW})
    assert [links.delays(11), links.delays(12)] == [False, True]
    assert (leader.advance(), links.followed, links.confirmed_at, links.delays(99)) == ([], {}, 12, False)


def test_a_stale_source_withholds_all_but_empty_copies_until_it_recovers():
    leader = Leader(a=NEW, b=EMPTY_COPY)
    assert leader.report(Freshness.STALE, NEW) == ["a"]

    leader.amend("b", links={LINK: NEW})
    assert leader.advance() == ["a", "b"]
    for index in 20, 30:
        leader.links.note_source(LINK, Freshness.CURRENT, NEW, index)
    assert ([leader.links.delays(19), leader.links.delays(20)], leader.advance()) == ([False, True], [])


def test_an_upgrade_that_changes_the_links_delays_all_queries():
    leader = Leader(a=NEW)
    leader.report(Freshness.CURRENT, NEW)
    leader.amend("a", 40, links={LINK: OLD}, code_hash=b"u" * 32)
    assert leader.links.delays(0)


def test_a_source_is_forgotten_with_its_last_document():
    leader = Leader(a=NEW, b=NEW)
    for key, is_watched in ("a", True), ("b", False):
        leader.amend(key, links={})
        leader.advance()
        assert (LINK in leader.links.sources, leader.links.delays(99)) == (is_watched, is_watched)

    leader.report(Freshness.CURRENT, NEW)
    assert leader.links.sources == {}


def test_a_document_delays_queries_from_its_earliest_unconfirmed_change():
    leader = Leader(a=NEW)
    leader.report(Freshness.CURRENT, NEW)
    leader.amend("a", 20, links={LINK: OLD})
    leader.links.note_document("a", 30)
    leader.advance()
    leader.links.note_document("a", 40)
    leader.advance()
    assert [leader.links.delays(19), leader.links.delays(20)] == [False, True]


def test_a_new_document_is_checked():
    leader = Leader(a=NEW)
    leader.report(Freshness.STALE, NEW)
    with leader.batch() as batch:
        entry = Entry("c", leader.store.take_number(batch), 1, bytes(32), links={LINK: NEW})
        leader.store.replace(batch, NO_ENTRY, entry)
    leader.links.note_entry(NO_ENTRY, entry, 5)
    assert leader.advance() == ["a", "c"]


@pytest.mark.parametrize(("is_stale", "withheld"), [(False, []), (True, ["b"])])
def test_the_watch_of_a_followed_document_decides_once_it_has_responded(is_stale, withheld):
    leader = Leader(b=OLD)
    freshness = leader.freshness
    leader.report(Freshness.CURRENT, NEW)
    freshness.requested.clear()
    freshness.follow(name("b"))
    freshness.open(name("b"), LINK, has_value=True)
    leader.links.note_document("b", 0)
    assert (leader.advance(), leader.links.delays(0), list(freshness.requested)) == ([], True, [])

    if is_stale:
        freshness.tick(0)
        freshness.tick(GRACE_MS)
    else:
        freshness.confirm(name("b"), LINK)
    leader.links.note_document("b", 0)
    assert (leader.advance(), leader.links.delays(0)) == (withheld, False)


def test_only_the_changes_of_documents_that_were_in_doubt_must_be_indexed():
    leader = Leader(a=NEW)
    leader.report(Freshness.CURRENT, NEW)
    leader.links.note_document("b", 12)
    leader.advance()
    assert leader.links.confirmed_at == 0


def test_a_link_whose_source_is_unknown_confirms_no_copy():
    """The index has only the prefixes of a cold document's links."""
    leader = Leader(a=NEW)
    leader.amend("a", links={"org.staff": OLD})
    leader.links = CountedLinks("tally", leader.store, leader.checks)
    leader.advance()
    assert (list(leader.links.followed), leader.advance(PATIENCE_MS)) == (["a"], ["a"])


def test_a_source_that_is_dropped_before_its_scan_delays_nothing():
    leader = Leader(a=NEW)
    leader.links.note_source(LINK, Freshness.CURRENT, NEW, 0)
    leader.amend("a", links={})
    assert (leader.advance(), leader.links.sources, leader.links.delays(99)) == ([], {}, False)
