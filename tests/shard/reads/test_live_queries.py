"""Tests that live queries are registered where their results may change, and that only each stream's newest is kept."""

from __future__ import annotations

from cluster.documents.views.indexes import EVERYWHERE, AffectedRange
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import NodeId
from cluster.shard.reads.live_queries import LiveQueryRegistry

STREAM = (NodeId("n1"), 7)


def question(id: int, name: str = "Market.listed") -> Operation:
    operation = Operation(id, Kind.QUERY, "auctions", "", "")
    operation.aggregate = name
    return operation


def test_a_row_finds_the_queries_that_it_affects() -> None:
    standing = LiveQueryRegistry()
    cheap, closed, total = question(1), question(2), question(3, "Market")
    standing.add((NodeId("n1"), 1), cheap, AffectedRange((False,), (False,), (False, 100)))
    standing.add((NodeId("n2"), 2), closed, AffectedRange((True,), (True,), (True, 100)))
    standing.add((NodeId("n3"), 3), total, EVERYWHERE)
    assert standing.take_met("Market.listed", (False, 100, "a", b"{}")) == []
    assert standing.take_met("Market.listed", (False, 99, "a", b"{}")) == [((NodeId("n1"), 1), cheap)]
    assert standing.take_met("Market.listed", (False, 99, "a", b"{}")) == [], "each is answered once"
    assert standing.take_met("Market", ()) == [((NodeId("n3"), 3), total)]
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
