"""Tests for a leader's part of an aggregate: when it answers, wakes live queries, upgrades documents and forgets a space."""

import json
import math

import pytest

from cluster.errors import HistoryTrimmed, InvalidRequest, Overloaded, StaleRoute, Unavailable
from cluster.shard.indexes.store import IndexDamaged, IndexStore
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.reads import index_pages, outdated, totals
from cluster.shard.reads.totals import LOOK_EVERY_MS
from tests.seeds import chance
from tests.shard.lone_replica import raising
from tests.shard.parts import STREAM
from tests.shard.persistence.disk import name
from tests.shard.reads.authored import COUNTER
from tests.shard.reads.leader import DOUBLED, Leader

OPTIONAL = COUNTER.replace("-> Line:", "-> Line | None:").replace(
    "return Line(self.number)", "assert self.number != 13\n        return None if self.number < 0 else Line(self.number)"
)
"""A counter that exports nothing if it is negative, and whose export fails at 13."""
POLICY = "    @read.policy\n    def admits(self, who: Principal) -> bool:\n        return True\n\n"
SCOPED = (
    COUNTER.replace("    number: int\n", "    number: int\n    team: str\n")
    .replace("Line(self.number)", 'Line(self.number, "low" if self.number < 10 else "high")')
    .replace(
        "    @on.message",
        POLICY + "    @on.message",
    )
) + '    by_team = measure.sum("number", scope="team", allow=Counter.admits)\n'


def test_a_query_reflects_all_earlier_changes_whenever_they_are_saved_and_exported(monkeypatch):
    monkeypatch.setattr(totals, "CHANGED_AT_ONCE", 2)
    source, leader, numbers = chance(), Leader(), {}
    for _ in range(60):
        for key in source.choices("abc", k=source.randrange(4)):
            numbers[key] = source.randrange(9)
            leader.put(key, numbers[key])
        leader.reads.saturated = source.random() < 0.4
        with leader.batch() as batch:
            leader.cache.save_older_than(leader.index - source.randrange(9), batch)

        assert leader.count() == sum(numbers.values())
        leader.settle()


def test_a_page_that_takes_several_turns_includes_the_changes_between_them(monkeypatch):
    monkeypatch.setattr(index_pages, "STEP_COST", 1)
    monkeypatch.setattr(index_pages, "ENTRIES_AT_ONCE", 1)
    leader = Leader()
    leader.count()
    query = leader.make_query("Lines.ranked", b"{}")
    assert leader.totals.answer(query) is None

    leader.totals.housekeep()
    leader.put("a", 5)
    leader.save_all()
    part = json.loads(leader.ask(query))
    assert ([row["number"] for row in part["merged"][2]], part.get("left_out", 0)) == ([0, 0, 5], 0)


def test_a_feed_stops_before_the_first_change_that_is_not_indexed():
    leader = Leader()
    query = leader.make_query("Lines", b"[]")
    leader.ask(query)
    leader.put("a", 1)
    leader.put("b", 2)

    query.last_change = totals.SOON
    _, cursor, _, changes = json.loads(leader.ask(query))["merged"]
    assert (cursor[1], [each["value"]["number"] for each in changes]) == (2, [0, 0, 0])


def test_a_checkpoint_waits_until_the_scheduler_runs_its_exports():
    leader = Leader()
    leader.put("a", 1)
    leader.reads.saturated = True
    with leader.batch() as batch:
        assert not leader.cache.save_soon(leader.live("a"), batch)
    assert leader.list_unsaved() == ["a"]

    leader.settle()
    assert leader.list_unsaved() == []


def test_a_query_for_other_code_another_range_or_an_unknown_aggregate_is_rejected():
    leader = Leader()
    old = leader.make_query()
    leader.deploy(DOUBLED)
    for query, error in (old, Unavailable), (leader.make_query(end=9), StaleRoute), (leader.make_query("No"), InvalidRequest):
        with pytest.raises(error):
            leader.ask(query)


def test_a_stale_route_names_the_last_hash_of_the_range_that_was_asked_for():
    leader = Leader()
    with pytest.raises(StaleRoute, match="000000ff"):
        leader.ask(leader.make_query(end=0x100))


def test_live_queries_wake_after_a_change_but_not_more_often_than_the_interval():
    leader = Leader()
    first = leader.stand(STREAM)
    leader.put("a", 0)
    leader.settle()
    assert (leader.due, leader.totals.deadline_ms) == ([], math.inf), "the export is the same"

    leader.put("a", 5)
    leader.settle()
    assert (leader.due, leader.totals.deadline_ms) == ([], leader.now_ms + LOOK_EVERY_MS)
    leader.now_ms += int(LOOK_EVERY_MS)
    leader.settle()
    assert (leader.due, leader.totals.stands, leader.watched) == ([first], False, {leader.totals})

    leader.totals.housekeep()
    assert not leader.watched


@pytest.mark.parametrize("cause", ["end", "deployment", "deletion", "corruption"])
def test_live_queries_are_bounded_and_returned_when_their_basis_is_gone(cause, monkeypatch):
    monkeypatch.setattr(totals, "STANDING_MAX", 2)
    leader = Leader()
    kept, closed = leader.stand(STREAM), leader.stand(("n2", 1))
    with pytest.raises(Overloaded):
        leader.stand(("n3", 1))
    leader.totals.close_stream(closed[0])
    assert leader.totals.standing == [STREAM]

    if cause == "end":
        assert (leader.totals.end(), leader.totals.due, leader.watched) == ([kept], [], set())
        return
    if cause == "deployment":
        leader.deploy(DOUBLED)
    elif cause == "deletion":
        leader.metadata.absorb(ClusterMetadata(99))
    else:
        leader.cache.indexer.note_damage()
        leader.totals.rebuilding()
    leader.totals.housekeep()
    assert (leader.totals.due, leader.totals.standing, leader.totals.busy) == ([kept], [], True)


def test_a_space_is_forgotten_after_enough_rounds_without_any_query(monkeypatch):
    monkeypatch.setattr(totals, "FORGOTTEN_AFTER", 2)
    leader, is_known = Leader(), []
    for action in [lambda: leader.stand(STREAM), lambda: leader.totals.close_stream(STREAM), leader.count, leader.settle]:
        action()
        for _ in range(2):
            leader.totals.housekeep()
            is_known.append(leader.totals.counted_links("tally") is not None)
    assert is_known == [True] * 6 + [False] * 2


def test_a_result_is_complete_once_the_idle_documents_are_upgraded():
    leader = Leader("a")
    leader.put("a", 4)
    leader.deploy(DOUBLED)
    assert (json.loads(leader.ask(leader.make_query()))["upgraded"], leader.totals.outdated) == (False, True)
    assert not leader.cache.touched

    leader.totals.housekeep()
    leader.settle()
    assert leader.cache.next_touched == [name("a")]

    leader.upgrade("a", leader.bundle)
    assert (leader.count(), json.loads(leader.ask(leader.make_query()))["upgraded"], leader.totals.outdated) == (8, True, False)


def test_an_outdated_document_awaits_its_upgrade_even_if_it_is_not_queued():
    leader = Leader("a")
    leader.count()
    assert not leader.totals.awaits_upgrade(*name("a"))

    leader.deploy(DOUBLED)
    leader.count()
    assert not leader.cache.touched
    assert [leader.totals.awaits_upgrade(*each) for each in (name("a"), name("b"), ("other", "a"))] == [True, False, False]

    leader.upgrade("a", leader.bundle)
    leader.count()
    assert not leader.totals.awaits_upgrade(*name("a"))


def test_upgrades_are_requested_in_batches_with_pauses_up_to_an_allowance(monkeypatch):
    monkeypatch.setattr(outdated, "BATCH_WEIGHT", 2)
    monkeypatch.setattr(outdated, "UPGRADED_AT_ONCE", 5)
    leader = Leader("abcdefgh")
    leader.deploy(DOUBLED)
    documents = leader.find_outdated()
    assert (bool(documents), documents.is_searching, documents.deadline_ms) == (True, False, math.inf)

    documents.begin_round()
    for now_ms, took_ms, pause_ms in (100, 10, 10), (200, 900, outdated.BATCH_TIMEOUT_MS):
        leader.reads.scheduler.read_ms = now_ms + took_ms
        documents.upgrade(now_ms)
        assert (len(leader.cache.touched), documents.deadline_ms) == (2, now_ms + outdated.BATCH_TIMEOUT_MS)
        while leader.cache.touched:
            leader.upgrade(key := leader.cache.touched.popitem()[0][1], leader.bundle)
            assert not documents.examine(key)
            documents.note_upgrade(key, now_ms + took_ms - len(leader.cache.touched))
        assert documents.deadline_ms == now_ms + took_ms + pause_ms, "the last upgrade ends the batch"

    documents.upgrade(3_000)
    assert (len(leader.cache.touched), documents.deadline_ms) == (1, math.inf)


def read_page(leader, **page):
    """Return the numbers on a page of the index, and how many documents it leaves out."""
    part = json.loads(leader.ask(leader.make_query("Lines.ranked", json.dumps(page).encode())))
    return [row["number"] for row in part["merged"][2]], part.get("left_out", 0)


def test_a_page_counts_failed_exports_as_left_out_but_not_empty_ones():
    leader = Leader(source=OPTIONAL)
    leader.put("a", -1)
    assert read_page(leader) == ([0, 0], 0)

    leader.put("b", 13)
    assert read_page(leader) == ([0], 1)
    assert "left_out" not in json.loads(leader.ask(leader.make_query()))


def test_a_page_includes_a_change_that_was_not_written_when_its_first_turn_ran(monkeypatch):
    monkeypatch.setattr(index_pages, "STEP_COST", 1)
    monkeypatch.setattr(index_pages, "ENTRIES_AT_ONCE", 1)
    leader = Leader()
    leader.count()
    leader.put("a", 5)
    query = leader.make_query("Lines.ranked", b"{}")
    query.last_change = totals.SOON
    with leader.batch() as batch:
        leader.cache.save_all(batch)
        assert leader.totals.answer(query) is None
    assert [row["number"] for row in json.loads(leader.ask(query))["merged"][2]] == [0, 0, 5]


@pytest.mark.parametrize(
    ("source", "aggregate", "page"),
    [(COUNTER, "Lines.ranked", b'{"limit":1}'), (SCOPED, "Lines.by_team", b'{"where":{"team":"low"}}')],
    ids=["page", "scoped measure"],
)
def test_a_change_wakes_only_the_live_queries_whose_rows_it_affects(source, aggregate, page):
    def put(key, number):
        leader.due = []
        leader.put(key, number)
        leader.now_ms += int(LOOK_EVERY_MS)
        leader.settle()
        return leader.due

    leader = Leader(source=source)
    leader.put("c", 10)
    query = leader.make_query(aggregate, page)
    part = leader.ask(query)
    query.waits = 1
    query.known = totals.mark_of(part)
    assert leader.totals.keep(STREAM, query, part)

    total = leader.stand(("n2", 1))
    assert [put("c", 11), put("a", 1)] == [[total], [(STREAM, query)]]


def test_a_query_that_finds_the_index_corrupt_wakes_the_live_queries(monkeypatch):
    leader = Leader()
    waiting = leader.stand(STREAM)
    with monkeypatch.context() as patch:
        patch.setattr(IndexStore, "census", raising(IndexDamaged("bad checksum")))
        assert leader.totals.answer(leader.make_query()) is None
    assert (leader.totals.due, leader.count()) == ([waiting], 0)


@pytest.mark.parametrize("event", ["rebuild", "deletion"])
def test_a_public_feed_forgets_what_it_has_published_with_the_index(event):
    def follow(cursor):
        _, cursor, _, changes = json.loads(leader.ask(leader.make_query("Lines*", json.dumps(cursor).encode())))["merged"]
        return cursor, changes

    leader = Leader(source=OPTIONAL)
    cursor, _ = follow([])
    leader.put("a", -1)
    assert follow(cursor)[1] == [{"document": "a", "value": None}]

    if event == "rebuild":
        leader.cache.indexer.note_damage()
        leader.totals.rebuilding()
    else:
        leader.metadata.absorb(ClusterMetadata(98))
        leader.totals.housekeep()
        leader.metadata.absorb(ClusterMetadata(99, None, (leader.space,)))
    with pytest.raises(HistoryTrimmed):
        follow(cursor)


def test_a_document_that_is_created_with_earlier_code_awaits_its_upgrade():
    leader = Leader("a")
    earlier = leader.code_hash
    leader.deploy(DOUBLED)
    leader.count()
    leader.apply(leader.create("z", code_hash=earlier))
    leader.count()
    assert leader.totals.awaits_upgrade(*name("z"))


def test_a_public_feed_that_begins_while_a_removal_is_unwritten_rejects_earlier_cursors():
    earlier = Leader(source=OPTIONAL)
    _, cursor, _, _ = json.loads(earlier.ask(earlier.make_query("Lines*", b"[]")))["merged"]
    leader = Leader(source=OPTIONAL)
    leader.count()
    leader.put("a", -1)
    query = leader.make_query("Lines*", json.dumps(cursor).encode())
    query.last_change = totals.SOON
    with leader.batch() as batch:
        leader.cache.save_all(batch)
        assert leader.totals.answer(query) is None
    with pytest.raises(HistoryTrimmed):
        leader.ask(query)
