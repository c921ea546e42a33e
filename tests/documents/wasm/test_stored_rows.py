"""Tests that a table's policy holds for the rows in a module's result. tests/documents/typescript covers the other paths."""

from __future__ import annotations

import json

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents.deploy.narrowing.kinds import Change
from cluster.documents.deploy.narrowing.places import narrowed_places
from cluster.ids import Principal
from tests.documents.wasm.auctions import ANN, ANSWER, MANIFEST, Auction

BOB = Principal("bob", "acme")
BID = {"bidder": "ann@acme", "cents": 5}


def auction_with(key, **message):
    fields = MANIFEST["fields"] | {"bids": {"type": "Table[Bid]", "key": key, "visible": "may_see"}}
    return Auction(fields=fields, messages={"play": {**ANSWER, "result": "list[Bid]", **message}})


def result(auction, who, *patch):
    return json.loads(auction.play({"ok": [BID], "patch": patch}, who=who).answer)


@pytest.mark.parametrize(("key", "name"), [("bidder", "ann@acme"), (None, "-"), (None, "0123456789abcdef")])
@pytest.mark.parametrize(
    ("message", "as_written", "as_stored"),
    [({"reads": ["bids"]}, [], []), ({}, [], [BID]), ({"reads": ["bids"], "disclose": True}, [BID], [BID])],
    ids=["read", "not read", "disclosed"],
)
def test_a_row_that_the_call_wrote_or_read_is_omitted(key, name, message, as_written, as_stored):
    auction = auction_with(key, **message)
    assert result(auction, BOB, {"op": "add", "path": f"/bids/{name}", "value": BID}) == as_written
    assert result(auction, BOB) == as_stored
    assert result(auction, ANN) == [BID]


def test_the_rows_of_a_replaced_table_are_recognized():
    assert result(auction_with("bidder"), BOB, {"op": "replace", "path": "/bids", "value": {"ann@acme": BID}}) == []


def test_a_row_with_a_generated_id_is_found_before_one_with_a_chosen_id():
    other = {"op": "add", "path": "/bids/0123456789abcdef", "value": {"bidder": "bob@acme"}}
    assert result(auction_with(None), BOB, {"op": "add", "path": "/bids/-", "value": BID}, other) == []


@pytest.mark.parametrize(("visible", "shown"), [("private", []), ("public", [BID])])
def test_a_moved_row_keeps_its_policy_unless_its_new_table_shows_it(visible, shown):
    fields = MANIFEST["fields"] | {"old": {"type": "Table[Bid]", "key": "bidder", "visible": visible}}
    auction = Auction(fields=fields, messages={"play": {**ANSWER, "result": "list[Bid]", "reads": ["bids"]}})
    result(auction, ANN, {"op": "add", "path": "/bids/ann@acme", "value": BID})
    move = [{"op": "remove", "path": "/bids/ann@acme"}, {"op": "add", "path": "/old/ann@acme", "value": BID}]
    assert result(auction, BOB, *move) == shown


@pytest.mark.parametrize(("key", "name"), [("bidder", "ann@acme"), (None, "0123456789abcdef")])
@pytest.mark.parametrize(("part", "value"), [("/cents", 0), ("", BID | {"cents": 0})], ids=["changed", "replaced"])
@pytest.mark.parametrize(("who", "shown"), [(ANN, [BID]), (BOB, [])])
def test_a_row_as_it_was_received_is_not_disclosed_by_its_next_version(key, name, part, value, who, shown):
    auction = Auction(
        fields=MANIFEST["fields"] | {"bids": {"type": "Table[Bid]", "key": key, "visible": "may_see"}},
        policies=MANIFEST["policies"] | {"may_see": "row.cents == 0 or who == row.bidder"},
        messages={"play": {**ANSWER, "result": "list[Bid]", "reads": ["bids"]}},
    )
    assert result(auction, ANN, {"op": "add", "path": f"/bids/{name}", "value": BID}) == [BID]
    assert result(auction, who, {"op": "replace", "path": f"/bids/{name}{part}", "value": value}) == shown


@pytest.mark.parametrize(
    "write", [{"op": "remove"}, {"op": "replace", "value": BID | {"cents": 0}}], ids=["removed", "changed"]
)
@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize(("who", "shown"), [(ANN, [BID]), (BOB, [])])
def test_a_row_as_it_was_received_is_not_disclosed_by_another_field(write, order, who, shown):
    auction = auction_with("bidder", reads=["bids"])
    result(auction, ANN, {"op": "add", "path": "/bids/ann@acme", "value": BID})
    patch = [write | {"path": "/bids/ann@acme"}, {"op": "replace", "path": "/closed", "value": True}]
    assert result(auction, who, *patch[::order]) == shown


@pytest.mark.parametrize(("key", "name"), [("bidder", "ann@acme"), (None, "-")])
@pytest.mark.parametrize("change", [{"cents": 6}, {"bidder": "cy@acme"}])
def test_a_changed_copy_of_a_row_is_judged_by_the_policy_of_its_table(key, name, change):
    auction = auction_with(key, reads=["bids"])
    result(auction, ANN, {"op": "add", "path": f"/bids/{name}", "value": BID})
    own = {"bidder": "bob@acme", "cents": 7}
    assert json.loads(auction.play({"ok": [BID | change, own]}, who=BOB).answer) == [own]


def asked_of_bob(auction, request, **options):
    ask = {"do": "ask", "of": "bob@acme", "request": request, "then": "charged", "within": 1000, **options}
    assert not auction.play({"ok": [], "effects": [ask]}).error
    return json.loads(list(auction.instance.pending.open_asks(BOB))[-1].request)


@pytest.mark.parametrize(("key", "name"), [("bidder", "ann@acme"), (None, "-")])
def test_an_ask_omits_a_hidden_row_that_has_changed_or_further_members(key, name):
    auction = auction_with(key, reads=["bids"])
    result(auction, ANN, {"op": "add", "path": f"/bids/{name}", "value": BID})
    own = {"bidder": "bob@acme", "cents": 7}
    request = [BID | {"rank": 1}, BID | {"cents": 6}, own | {"beats": [BID]}]
    assert asked_of_bob(auction, request) == [own | {"beats": []}]


@pytest.mark.parametrize("reads", [["bids"], []])
def test_an_ask_omits_private_fields_unless_it_discloses(reads):
    auction = Auction(
        records={"Bid": {"card": {"type": "str", "visible": "private"}, "bidder": "Principal"}},
        fields=MANIFEST["fields"] | {"bids": {"type": "Table[Bid]", "visible": "may_see"}},
        messages={"play": {**ANSWER, "result": "list[Bid]", "reads": reads}},
    )
    request = {"card": "not of a bid", "bids": [{"card": "4111", "bidder": "bob@acme"}]}
    assert asked_of_bob(auction, request) == request | {"bids": [{"bidder": "bob@acme"}]}
    assert asked_of_bob(auction, request, disclose=True) == request


@pytest.mark.parametrize(("visible", "changes"), [("private", [Change.OPAQUE_ASK]), ("public", [])])
def test_an_ask_is_narrower_than_in_release_0_8_if_a_stored_record_has_private_fields(visible, changes):
    records = {"Bid": {"card": {"type": "str", "visible": visible}}}
    auction = Auction(records=records, fields={"bids": {"type": "list[Bid]"}}, policies={}, messages={}, alarms={}, views={})
    assert [place.change for place in narrowed_places(auction.program)] == changes
