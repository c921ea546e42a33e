"""Tests what `moot space aggregate`, `find` and `feed` ask and print."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from cluster.client import FeedChange, FeedPage
from cluster.errors import InvalidRequest, PermissionDenied
from cluster.foundation.command_errors import Exit
from cluster.foundation.session.operations import Counted, Found
from tests.cli.printed_rows import rows_in
from tests.cli.stub_cluster import StubCluster, returning, streaming


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    return StubCluster(monkeypatch, tmp_path)


def test_an_aggregate_names_each_measure_once_and_counts_what_is_left_out(cluster):
    cluster.aggregate = returning(Counted(True, 3, 1, {"wins": {"ann": 2, "ben": 1}, "games": 3}))
    assert rows_in(cluster.moot("space aggregate games Board").out) == [
        "measure | of | value",
        "wins | ann | 2",
        "ben | 1",
        "games | 3",
        "3 documents counted",
        "at least 1 document left out: their export fails, or is too large",
    ]


@pytest.mark.parametrize(
    ("words", "code"), [("Board", Exit.DONE), ("Board club=north", Exit.REFUSED), ("Board.listed", Exit.REFUSED)]
)
def test_a_watch_of_an_aggregate_refuses_an_index_and_a_needless_scope(cluster, words, code):
    async def refuse(*_):
        raise InvalidRequest("it is no scoped measure")

    cluster.aggregate = refuse
    cluster.query = streaming(SimpleNamespace(view={"complete": True, "documents": 0, "left_out": 0, "value": {}}))
    assert cluster.moot(f"space aggregate games {words} --watch").code == code


def test_an_incomplete_query_shows_the_progress_of_the_upgrade_if_it_can(cluster):
    parts = [("games", 10, 40, 9_000), ("games", 60, 60, 0), ("other", 1, 2, 5)]
    upgrades = [
        {"space": space, "shard_id": shard, "progress": dict(zip(("done", "total", "remaining_ms"), rest, strict=True))}
        for shard, (space, *rest) in enumerate(parts, 1)
    ]
    cluster.aggregate = returning(Counted(False, 3, 0, {}))
    cluster.answers["GetStatus"].update(upgrades=upgrades, shards_total=3)
    assert cluster.moot("space aggregate games Board").out.endswith("background: 70 of 100 documents, about 9.0 s left\n")

    cluster.answers["GetStatus"]["shards_total"] = 4
    assert "background: at least 30 documents left;" in cluster.moot("space aggregate games Board").out

    cluster.answers["GetStatus"] = PermissionDenied("only for observers")
    done = cluster.moot("space aggregate games Board")
    assert (done.code, "background" in done.out) == (Exit.DONE, False)


def test_found_documents_have_a_column_for_each_field(cluster):
    rows = [{"document": "a", "value": {"price": 5}}, {"document": "b", "value": {"price": 7, "title": "tea"}}]
    cluster.find = returning(Found(True, rows, "t1"))
    assert rows_in(cluster.moot("space find auctions Market.listed").out) == [
        "document | price | title",
        "a | 5",
        "b | 7 | tea",
        "2 documents; there are more: --after t1",
    ]


async def feed_pages(*_, **__):
    yield FeedPage([FeedChange(key, 1, "t1") for key in "abc"], "t1", False)
    yield FeedPage([], "t2", True)
    yield FeedPage([FeedChange("d", 1, "t3")], "t3", True)


def test_only_a_feed_that_is_read_once_ends_when_it_has_caught_up(cluster):
    cluster.feed_pages = feed_pages
    once = list(map(json.loads, rows_in(cluster.moot("space feed games Board --once").out)))
    assert [line.get("document") for line in once] == ["a", "b", "c", None]
    assert once[-1] == {"caught_up": True, "after": "t2"}
    assert [json.loads(line)["document"] for line in rows_in(cluster.moot("space feed games Board").out)] == list("abcd")


def test_a_feed_prints_each_token_once_and_ends_after_the_requested_number_of_changes(cluster):
    cluster.feed_pages = feed_pages
    lines = rows_in(cluster.moot("space feed games Board --count 2").out)
    assert list(map(json.loads, lines)) == [{"document": "a", "value": 1, "after": "t1"}, {"document": "b", "value": 1}]
