"""Tests that index pages match a sorted list of all documents, for any number of shards and under changes."""

from __future__ import annotations

import base64
import json
import random
from decimal import Decimal
from typing import Any

import pytest

from cluster.documents.views import indexes
from cluster.documents.views.contributions import encode_sortable
from cluster.documents.views.exports import EXPORT_BYTES_MAX
from cluster.documents.views.indexes import Order
from cluster.errors import InvalidRequest, TooLarge
from cluster.shard.indexes import store
from tests.seeds import tiered
from tests.shard.indexes.stored import StoredIndex, declare, merge_pages

MARKET = declare(
    "closed: bool; price: Decimal | None; bidders: list[Principal]",
    'listed = measure.index("closed", "price"); mine = measure.index("price", of="bidders")',
)
LISTED, MINE = MARKET.indexes.values()
BIDDERS = ("ann@acme", "bob@acme", "eve@acme")


class Shards:
    """Documents in three shards, and what their leaders have of them."""

    def __init__(self) -> None:
        self.documents: dict[str, dict[str, Any]] = {}
        self._stored = [StoredIndex(MARKET) for _ in range(3)]

    def put(self, key: str, sale: dict[str, Any] | None) -> None:
        self._stored[int(key) % 3].put(key, sale)
        if sale is None:
            self.documents.pop(key, None)
        else:
            self.documents[key] = sale

    def page(self, order: Order, who: str = "", **asked: Any) -> dict[str, Any]:
        return merge_pages(self._stored, order.name.partition(".")[2], asked, who)


def _sale(source: random.Random) -> dict[str, Any] | None:
    if source.random() < 0.1:
        return None
    price = source.choice((None, "1", "1.0", "1.50", "2", "10", "9.99", "-3"))
    return {"closed": source.random() < 0.5, "price": price, "bidders": source.sample(BIDDERS, source.randrange(4))}


@pytest.mark.parametrize("seed", [*range(9), *tiered(range(9, 30))])
def test_pages_are_those_of_a_sorted_list_while_documents_change(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    source = random.Random(seed)
    monkeypatch.setattr(indexes, "PAGE_BYTES_MAX", source.choice((100, 250, 100_000)))
    monkeypatch.setattr(store, "PLACE_BYTES_MAX", source.choice((1, 5, 8, 12, 256)))
    shards = Shards()
    for key in range(60):
        shards.put(str(key), _sale(source))
    for _ in range(10):
        reverse, who = source.random() < 0.5, source.choice((None, *BIDDERS))
        bounds = {"start": source.choice((None, "1.00", 2)), "stop": source.choice((None, "9.99", "10"))}
        closed = source.choice((None, False, True)) if who is None else None
        asked = {"reverse": reverse, **(bounds if closed is not None or who else {})}
        if closed is not None:
            asked["where"] = {"closed": closed}

        def place(key: str, sale: dict[str, Any]) -> tuple[Any, ...]:
            price = (Decimal(sale["price"]), key)
            return price if who else (sale["closed"], *price)  # noqa: B023 (it is called before the loop goes on)

        after: tuple[Any, ...] | None = None
        token = ""
        while True:
            expected = []
            for key, sale in shards.documents.items():
                if sale["price"] is None or (who and who not in sale["bidders"]) or closed not in (None, sale["closed"]):
                    continue
                start, stop = asked.get("start"), asked.get("stop")
                if (start is not None and Decimal(sale["price"]) < Decimal(start)) or (
                    stop is not None and Decimal(sale["price"]) >= Decimal(stop)
                ):
                    continue
                at = place(key, sale)
                if after is None or (at < after if reverse else at > after):
                    expected.append((at, key))
            expected.sort(reverse=reverse)
            limit = source.randrange(1, 12)
            page = shards.page(MINE if who else LISTED, who or "", **asked, limit=limit, after=token)
            found = [row["document"] for row in page["rows"]]
            assert found == [key for _, key in expected[: len(found)]]
            assert all(row["value"] == shards.documents[row["document"]] for row in page["rows"])
            assert bool(page["next"]) == (len(found) < len(expected))
            assert len(found) <= limit
            if not page["next"]:
                break
            assert found, "a page that is not the last one has a document"
            token, after = page["next"], expected[len(found) - 1][0]
            for _ in range(source.randrange(6)):
                shards.put(str(source.randrange(60)), _sale(source))


@pytest.mark.parametrize(
    ("asked", "reason"),
    [
        ({"where": {"price": 3}}, "ordered by closed, price, key: filtering by price also requires closed"),
        ({"where": {"colour": 3}}, "ordered by closed, price, key: cannot filter by 'colour'"),
        ({"where": {"closed": "no"}}, "closed: expected bool, got str"),
        ({"where": {"closed": None}}, "closed: expected bool, got NoneType"),
        ({"start": 3}, "closed: expected bool, got int"),
        ({"where": {"closed": True}, "stop": "cheap"}, "price: expected a decimal number as a string"),
        ({"where": {"closed": True, "price": 3}, "start": 3}, "key: expected str, got int"),
        ({"limit": 0}, "1 to 1000 documents, not 0"),
        ({"limit": "many"}, "Expected `int`"),
        ({"colour": 3}, "unknown field `colour`"),
        ({"after": "no token"}, "`after` is not a token"),
        ({"after": "Ä"}, "`after` is not a token"),
        ({"after": "WzFd"}, "`after` is not a token"),
    ],
)
def test_an_unsupported_query_is_rejected_with_the_alternatives(asked: dict[str, Any], reason: str) -> None:
    with pytest.raises(InvalidRequest) as refused:
        LISTED.range(json.dumps(asked).encode())
    assert reason in refused.value.message


@pytest.mark.parametrize(
    "asked",
    [
        b"",
        b"[]",
        b'{"after":"\xff"}',
        b'{"where":{"closed":' + b"[" * 9000,
        json.dumps({"where": {"closed": "[" * 9000}}).encode(),
        json.dumps({"where": {"closed": "true", "price": "9" * 9000}}).encode(),
        json.dumps({"after": base64.urlsafe_b64encode(b"[" * 9000).decode()}).encode(),
        b'{"where":{"\\ud800":1}}',
    ],
)
def test_a_malformed_query_is_rejected(asked: bytes) -> None:
    with pytest.raises(InvalidRequest):
        LISTED.range(asked)


def test_a_token_is_valid_only_for_its_own_query() -> None:
    shards = Shards()
    for key in range(5):
        shards.put(str(key), {"closed": False, "price": str(key), "bidders": ["ann@acme"]})
    token = shards.page(LISTED, where={"closed": False}, limit=2)["next"]
    assert len(shards.page(LISTED, where={"closed": "false"}, limit=3, after=token)["rows"]) == 3
    for other in ({}, {"where": {"closed": True}}, {"where": {"closed": False}, "reverse": True}):
        with pytest.raises(InvalidRequest, match="`after` is not a token"):
            shards.page(LISTED, **other, after=token)
    with pytest.raises(InvalidRequest, match="`after` is not a token"):
        shards.page(MINE, "ann@acme", after=token)


@pytest.mark.parametrize("letter", ["a", "é", "\0"])
def test_paging_continues_after_a_title_that_fills_the_export(letter) -> None:
    title = "b" + letter * ((EXPORT_BYTES_MAX - 20) // len(json.dumps(letter, ensure_ascii=False).encode()[1:-1]))
    shard = StoredIndex(declare("title: str", 'titles = measure.index("title")'))
    shard.put("k" * 200, {"title": title})
    shard.put("last", {"title": "c"})
    token = merge_pages([shard], "titles", {"limit": 1}, "")["next"]
    assert [row["document"] for row in merge_pages([shard], "titles", {"after": token}, "")["rows"]] == ["last"]


@pytest.mark.parametrize(
    "query", [{"after": "a" * 200_000}, {"start": "a" * 20_000}, {"start": "a" * 20_000, "after": "a"}, ["a" * 20_000]]
)
def test_only_a_token_may_exceed_the_size_of_a_query(query) -> None:
    with pytest.raises(TooLarge):
        LISTED.range(json.dumps(query).encode())


def test_values_may_be_strings_as_in_urls() -> None:
    fields = "flag: bool; weight: float; size: int; name: str"
    order = declare(fields, 'by = measure.index("flag", "weight", "size", "name")').indexes["by"]
    text = {"where": {"flag": "true", "weight": "1.5", "size": "3"}, "start": "5", "limit": "7", "reverse": "true"}
    plain = {"where": {"flag": True, "weight": 1.5, "size": 3}, "start": "5", "limit": 7, "reverse": True}
    assert order.range(json.dumps(text).encode()) == order.range(json.dumps(plain).encode())


def test_a_page_depends_on_the_rows_up_to_the_first_one_after_it() -> None:
    shard = StoredIndex(declare("size: int", "every = measure.index()"))
    for key in "aceg":
        shard.put(key, {"size": 1})
    for limit, reverse, expected in [(1, False, "bcde"), (1, True, "efg"), (3, False, "bcdefg")]:
        merge_pages([shard], "every", {"start": "b", "stop": "h", "limit": limit, "reverse": reverse})
        assert "".join(key for key in "abcdefghi" if shard.read.reach.includes((b"", encode_sortable(key), b""))) == expected
