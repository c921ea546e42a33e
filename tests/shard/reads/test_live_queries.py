"""Tests that live queries are registered where their results may change, and that only each stream's newest is kept."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from cluster.documents.views.indexes import EVERYWHERE, AffectedRange
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import NodeId
from cluster.shard.reads import live_queries
from cluster.shard.reads.live_queries import LiveQueryRegistry
from tests.documents.views.searched_notes import ANN, Shard
from tests.seeds import chance

STREAM = (NodeId("n1"), 7)


def question(id: int, name: str = "Market.listed") -> Operation:
    operation = Operation(id, Kind.QUERY, "auctions", "", "")
    operation.aggregate = name
    return operation


def take_met(standing, name, row):
    standing._changes.append(iter([(name, row)]))
    return standing.take_affected()


def test_a_row_finds_the_queries_that_it_affects() -> None:
    standing = LiveQueryRegistry()
    cheap, closed, total = question(1), question(2), question(3, "Market")
    standing.add((NodeId("n1"), 1), cheap, AffectedRange((False,), (False,), (False, 100)))
    standing.add((NodeId("n2"), 2), closed, AffectedRange((True,), (True,), (True, 100)))
    standing.add((NodeId("n3"), 3), total, EVERYWHERE)
    assert take_met(standing, "Market.listed", (False, 100, "a", b"{}")) == []
    assert take_met(standing, "Market.listed", (False, 99, "a", b"{}")) == [((NodeId("n1"), 1), cheap)]
    assert take_met(standing, "Market.listed", (False, 99, "a", b"{}")) == [], "each is answered once"
    assert take_met(standing, "Market", ()) == [((NodeId("n3"), 3), total)]
    assert standing.take_all() == [((NodeId("n2"), 2), closed)]


def test_a_superseded_query_does_not_replace_the_newer_one() -> None:
    standing = LiveQueryRegistry()
    newer = question(63)
    standing.add(STREAM, newer, EVERYWHERE)
    standing.add(STREAM, question(58), EVERYWHERE)
    assert standing.take_all() == [(STREAM, newer)]
    standing.add(STREAM, newer, EVERYWHERE)
    newest = question(64)
    standing.add(STREAM, newest, EVERYWHERE)
    assert standing.take_all() == [(STREAM, newest)]


def test_queries_with_prefixes_of_any_length_are_found_until_they_are_dropped() -> None:
    source, standing, model = chance(), LiveQueryRegistry(), {}
    for number in range(400):
        stream, row = (NodeId("n1"), source.randrange(6)), tuple(source.choices((b"a", b"b"), k=2))
        match source.randrange(4):
            case 0:
                standing.drop(stream)
                model.pop(stream, None)
            case 1:
                met = {each for each, first in model.items() if row[: len(first)] == first}
                assert {each for each, _ in take_met(standing, "Market.listed", row)} == met
                model = {each: first for each, first in model.items() if each not in met}
            case _:
                first = model[stream] = row[: source.randrange(3)]
                standing.add(stream, question(number), AffectedRange(first, first, (*first, b"z")))
        assert (len(standing), set(standing.streams)) == (len(model), set(model))


def test_a_dropped_query_costs_no_comparison(monkeypatch) -> None:
    monkeypatch.setattr(live_queries, "COMPARED_AT_ONCE", 2)
    standing = LiveQueryRegistry()
    kept = question(2)
    standing.add((NodeId("n2"), 1), question(1), EVERYWHERE)
    standing.add(STREAM, kept, EVERYWHERE)
    standing.drop((NodeId("n2"), 1))
    assert take_met(standing, "Market.listed", ()) == [(STREAM, kept)]


def test_a_query_is_not_woken_by_changes_from_before_all_queries_were_taken() -> None:
    shard = Shard()
    standing = LiveQueryRegistry()
    standing.add(STREAM, question(1, "Notes"), EVERYWHERE)
    change = shard.put("a", {"rank": 1, "tags": [], "text": "", "members": []})
    assert (standing.note_change({"Notes": shard.aggregate}, *change), standing.backlog) == ([], 1)

    standing.take_all()
    standing.add(STREAM, question(2, "Notes"), EVERYWHERE)
    assert (standing.backlog, standing.take_affected()) == (0, [])


def test_all_queries_wake_if_any_aggregate_begins_to_leave_a_document_out() -> None:
    shard = Shard()
    _, old = shard.put("a", {"rank": 1, "tags": [], "text": "", "members": []})
    standing = LiveQueryRegistry()
    waiting = question(1, "Notes.plain")
    standing.add(STREAM, waiting, EVERYWHERE)
    aggregates = {"Notes": shard.aggregate, "Other": shard.aggregate}
    assert standing.note_change(aggregates, old, replace(old, parts={})) == [(STREAM, waiting)]


def test_a_change_that_leaves_the_rows_of_an_index_alone_wakes_none_of_its_queries() -> None:
    shard = Shard()
    note = {"rank": 1, "tags": [], "text": "tea", "members": [ANN]}
    shard.put("a", note)
    shard.find({}, "plain")
    assert [shard.wakes("plain", shard.put("a", note | change)) for change in ({"text": "pie"}, {"rank": 2})] == [False, True]


@pytest.mark.parametrize(("words", "woken"), [(1, 3), (800, 1)])
def test_a_row_with_many_terms_is_compared_with_fewer_searches_per_turn(words, woken, monkeypatch) -> None:
    monkeypatch.setattr(live_queries, "COMPARED_AT_ONCE", 5)
    monkeypatch.setattr(live_queries, "BYTES_PER_COMPARISON", 1_000)
    shard = Shard()
    shard.find({"where": {"text": "w0"}})
    standing = LiveQueryRegistry()
    for number in range(9):
        standing.add((NodeId("n1"), number), question(1, "Notes.mine"), shard.read.reach)
    text = " ".join(f"w{number}" for number in range(words))
    standing.note_change({"Notes": shard.aggregate}, *shard.put("a", {"rank": 1, "tags": [], "text": text, "members": [ANN]}))
    assert len(standing.take_affected()) == woken
