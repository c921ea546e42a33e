"""Tests that a module's output is validated like the effects of a Python handler, and that invalid output changes nothing."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents import canonical_json
from cluster.documents.runtime import Code, Invocation, Settings, Withdrawals
from cluster.documents.wasm import calls
from cluster.documents.wasm.guest import FUEL_PER_STEP
from cluster.errors import InvalidPayload, TooLarge
from cluster.ids import DocumentId, Principal
from tests.documents.wasm.auctions import ANN, ECHO, MANIFEST, NOW_MS, PUPPET, Auction, as_component, never_kept

BOB = Principal("bob", "acme")
STEPS = Settings().steps_max
REQUEST = {
    "Args": {"answer": "str"},
    "State": {"closed": "bool", "bids": "dict[str, Bid]"},
    "Request": {
        **dict.fromkeys(("do", "name", "cause", "random"), "str"),
        "args": "Args",
        "who": "Principal",
        "state": "State",
        "now": "int",
        "index": "int",
        "ids": "list[UUID]",
    },
}


@pytest.fixture
def auction() -> Auction:
    return Auction()


BID = {"bidder": "ann@acme", "cents": 5}
PUT = {"op": "add", "path": "/bids/ann@acme", "value": BID}


def test_a_patch_changes_the_state_and_views(auction: Auction) -> None:
    outcome = auction.play({"ok": 3, "patch": [PUT, {"op": "replace", "path": "/title", "value": "A vase"}], "log": ["a bid"]})
    assert (outcome.code, outcome.answer) == (Code.OK, b"3")
    assert auction.view() == {"title": "A vase", "closed": False, "bids": {"ann@acme": BID}, "shown": 1}
    assert auction.view(BOB)["bids"] == {}, "the condition hides what others bid"
    assert auction.instance.printed == []


@pytest.mark.parametrize(("body", "warned"), [("Table[Bid]", 1), ("list[Bid]", 0)])
def test_the_author_is_warned_of_a_body_with_a_table(body: str, warned: int) -> None:
    auction = Auction(routes={"put": {"path": "/", "method": "PUT", "body": body}})
    assert ["body: " in each and "list[Bid]" in each for each in auction.program.unsendable()] == [True] * warned


def test_a_view_returns_a_table() -> None:
    auction = Auction(views={"shown": {"result": "Table[Bid]", "reads": ["answer"]}})
    auction.write("replace", "/answer", json.dumps({"ok": {"ann@acme": BID}}))
    assert auction.view()["shown"] == {"ann@acme": BID}


@pytest.mark.parametrize(
    ("answer", "told"),
    [
        ("", "it is not JSON"),
        ('{"ok":1', "it is not JSON"),
        ("[" * 30_000, "nested more than"),
        ("[]", "must be a JSON object"),
        ({}, "exactly one of `ok` and `refused`"),
        ({"ok": 1, "refused": {"name": "Closed"}}, "exactly one of"),
        ({"ok": "five"}, "result"),
        ({"ok": 1, "more": 2}, "unknown field `more`"),
        ({"refused": {"name": "Tired"}}, "refusal 'Tired', which the manifest does not declare"),
        ({"ok": 1, "patch": [{"op": "add", "path": "/nothing", "value": 1}]}, "has no field 'nothing'"),
        ({"ok": 1, "patch": [{"op": "add", "path": "/-alarms/x", "value": {}}]}, "has no field '-alarms'"),
        ({"ok": 1, "patch": [PUT, {"op": "replace", "path": "/closed", "value": "yes"}]}, "operation 1"),
        ({"ok": 1, "patch": [PUT, {"op": "test", "path": "/closed", "value": False}]}, "the `test` operation"),
        ({"ok": 1, "patch": [PUT] * 1001}, "at most 1000 operations"),
        ({"ok": 1, "effects": [{"do": "after", "ms": 1, "call": "nobody"}]}, "alarm or answer 'nobody'"),
        ({"ok": 1, "effects": [{"do": "after", "ms": 1, "call": "close"}]}, "close requires the argument answer"),
        ({"ok": 1, "effects": [{"do": "after", "ms": 1, "call": "charged"}]}, "charged requires the argument value"),
        ({"ok": 1, "effects": [{"do": "send", "to": "x", "call": "nobody"}]}, "the message 'nobody'"),
        ({"ok": 1, "effects": [{"do": "send", "to": "x", "call": "play"}]}, "effect send: play requires the argument answer"),
        (
            {"ok": 1, "effects": [{"do": "send", "to": "x", "call": "play", "args": {"cents": 1}}]},
            "play has no parameter cents",
        ),
        ({"ok": 1, "effects": [{"do": "sing"}]}, "Invalid value 'sing'"),
        ({"ok": 1, "effects": [{"do": "emit", "event": "Lost"}]}, "event 'Lost'"),
        ({"ok": 1, "effects": [{"do": "cancel", "id": "x"}] * 65}, "at most 64 effects"),
    ],
)
def test_an_answer_that_does_not_fit_fails_the_command(auction: Auction, answer: Any, told: str) -> None:
    outcome = auction.play(answer)
    assert outcome.code is Code.FAILED
    assert told in outcome.error


JSON = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**54), 2**54) | st.floats(allow_nan=False) | st.text(max_size=4),
    lambda inside: st.lists(inside, max_size=3) | st.dictionaries(st.text(max_size=3), inside, max_size=3),
    max_leaves=8,
)
ANSWERS = st.fixed_dictionaries(
    {"ok": JSON},
    optional={
        "patch": st.lists(
            st.fixed_dictionaries({"op": st.just("add"), "path": st.text(max_size=3), "value": JSON}), max_size=2
        ),
        "effects": st.lists(
            st.fixed_dictionaries({"do": st.just("after"), "call": st.text(max_size=3), "ms": JSON}), max_size=1
        ),
        "log": st.lists(st.text(max_size=3) | JSON, max_size=2),
        "more": JSON,
    },
)


@pytest.mark.slow
@given(answer=ANSWERS, compact=st.booleans(), ascii=st.booleans(), end=st.sampled_from(["", " ", "}", ',"ok":1}']))
def test_answers_are_parsed_the_same_however_they_are_written(answer: Any, compact: bool, ascii: bool, end: str) -> None:
    text = json.dumps(answer, separators=(",", ":") if compact else None, ensure_ascii=ascii)
    told = (text + end if end != ',"ok":1}' else text[:-1] + end).encode()

    def read(how: Callable[[bytes], object]) -> object:
        try:
            return how(told)
        except (InvalidPayload, TooLarge, msgspec.ValidationError) as error:
            return str(error)

    assert read(calls._read_answer) == read(
        lambda told: msgspec.convert(canonical_json.parse(told, bytes_max=2**20, depth_max=64), calls._Answer)
    )


def test_a_declared_refusal_reaches_the_caller(auction: Auction) -> None:
    outcome = auction.play({"refused": {"name": "Closed"}, "patch": [PUT]})
    assert outcome.code is Code.REFUSED
    assert json.loads(outcome.answer) == {"name": "Closed", "message": "Too late.", "arguments": []}


def test_a_policy_says_who_may_send(auction: Auction) -> None:
    assert auction.play({"ok": None}, "vote").code is Code.OK
    assert auction.play({"ok": None}, "vote", BOB).code is Code.DENIED


def test_a_gate_may_be_a_condition() -> None:
    auction = Auction(gate="self.closed or who == 'ann@acme'")
    assert [auction.instance.admits(who) for who in (ANN, BOB)] == [True, False]
    assert auction.write("replace", "/closed", True).code is Code.OK
    assert auction.instance.admits(BOB)


def test_a_handler_is_given_the_command_and_what_it_declares_to_read(auction: Auction) -> None:
    auction.play({"ok": None, "patch": [PUT, {"op": "add", "path": "/bids/bob@acme", "value": {"bidder": "bob@acme"}}]})
    message = MANIFEST["messages"]["play"] | {"result": "Request"}
    echo = Auction(ECHO, messages={"play": message}, records=MANIFEST["records"] | REQUEST)
    echo.instance = echo.program.load(DocumentId("auction", "vase"), auction.instance.dump())
    request = json.loads(echo.play("x", who=BOB).answer)
    assert len(set(request.pop("ids"))) == 2
    assert len(bytes.fromhex(request.pop("random"))) == 32
    assert request == {
        "do": "message",
        "name": "play",
        "args": {"answer": "x"},
        "who": "bob@acme",
        "now": NOW_MS,
        "index": 2,
        "cause": "",
        "state": {"closed": False, "bids": {"bob@acme": {"bidder": "bob@acme", "cents": 1}}},
    }


def test_alarms_fire_repeat_and_are_cancelled(auction: Auction) -> None:
    closing = json.dumps({"ok": None, "patch": [{"op": "replace", "path": "/closed", "value": True}]})
    arm = {"call": "close", "args": {"answer": closing}}
    effects = [
        {"do": "after", "ms": 1000, "id": "soon", **arm},
        {"do": "every", "ms": 5000, "id": "often", **arm},
        {"do": "at", "time": NOW_MS + 2000, "id": "then", **arm},
    ]
    assert auction.play({"ok": None, "effects": effects}).code is Code.OK
    due = auction.instance.pending.due(NOW_MS + 60_000, 9)
    assert [(json.loads(each.payload)["alarm"], each.due_ms - NOW_MS) for each in due] == [
        ("soon", 1000),
        ("then", 2000),
        ("often", 5000),
    ]
    assert auction.play({"ok": None, "effects": [{"do": "cancel", "id": "then"}]}).code is Code.OK
    assert auction.ring("soon", NOW_MS + 1000).code is Code.OK
    assert auction.view()["closed"]
    assert len(auction.instance.pending.due(NOW_MS + 60_000, 9)) == 1
    assert auction.play({"ok": None, "effects": [{"do": "cancel", "call": "close"}]}).code is Code.OK
    assert auction.instance.pending.due_ms is None


def test_effects_withdraw_failed_alarms(auction: Auction) -> None:
    replacement = {"do": "after", "ms": 1000, "id": "soon", "call": "close", "args": {"answer": ""}}
    effects = [{"do": "cancel", "id": "then"}, {"do": "cancel", "call": "close"}, replacement]
    payload = auction.program.check("play", json.dumps({"answer": json.dumps({"ok": None, "effects": effects})}).encode())
    withdrawals = Withdrawals()
    auction.instance.run(Invocation("play", payload, ANN, NOW_MS, bytes(32), 2, withdrawals=withdrawals))
    assert withdrawals == Withdrawals({"then", "soon"}, {"close"})


def test_an_ask_is_stored_with_its_id(auction: Auction) -> None:
    ask = {"do": "ask", "of": "bank@acme", "request": {"cents": 5}, "then": "charged", "within": 1000, "into": "/notes/-"}
    assert auction.play({"ok": None, "effects": [ask]}).code is Code.OK
    (opened,) = auction.instance.pending.open_asks(Principal("bank", "acme"))
    assert (opened.handler, opened.request) == ("charged", b'{"cents":5}')
    assert auction.instance.state()["notes"] == [opened.id]


def test_an_event_reaches_only_viewers_that_its_policy_admits(auction: Auction) -> None:
    outcome = auction.play({"ok": None, "effects": [{"do": "emit", "event": "Sold", "fields": {"cents": 5}, "to": "is_ann"}]})
    (emitted,) = outcome.emitted or []
    assert (emitted.name, emitted.body) == ("Sold", b'{"cents":5}')
    assert emitted.admits is not None
    assert [emitted.admits(who) for who in (ANN, BOB)] == [True, False]


def test_an_event_is_sent_without_its_private_fields() -> None:
    auction = Auction(events={"Sold": {"cents": "int", "limit": {"type": "int", "visible": "private"}}})
    outcome = auction.play({"ok": None, "effects": [{"do": "emit", "event": "Sold", "fields": {"cents": 5, "limit": 9}}]})
    assert [emitted.body for emitted in outcome.emitted or []] == [b'{"cents":5}']


def test_a_view_that_writes_fails_alone(auction: Auction) -> None:
    for answer in ({"ok": 1, "patch": [PUT]}, {"refused": {"name": "Closed"}}, {"ok": "one"}):
        assert auction.write("replace", "/answer", json.dumps(answer)).code is Code.OK
        assert set(auction.view()) == {"title", "closed", "bids", "-errors"}
    assert len(auction.instance.read_failures()) == 2


def test_a_command_pays_for_what_its_module_does(auction: Auction) -> None:
    locals = "(local $to i32) (local $byte i32)"
    counting = "(br_if $on (i32.lt_u (local.tee $to (i32.add (local.get $to) (i32.const 1))) (i32.const 100000)))"
    slow = Auction(PUPPET.replace(locals, f"{locals} (loop $on {counting})"))
    assert slow.play({"ok": 1}).steps - auction.play({"ok": 1}).steps > 100_000 // FUEL_PER_STEP


def test_a_handler_that_reads_too_much_reaches_its_limit() -> None:
    auction = Auction(messages={"play": MANIFEST["messages"]["play"] | {"reads": ["title"]}})
    assert auction.write("replace", "/title", "x" * 270_000).code is Code.OK
    outcome = auction.play({"ok": None})
    assert (outcome.code, outcome.answer) == (Code.BUDGET, b'{"limit":"request"}')


HOSTILE = {
    "endless loop": ("(loop $on (br $on))", Code.BUDGET, "steps"),
    "endless recursion": ("(call $again)", Code.BUDGET, "steps"),
    "trap": ("(unreachable)", Code.FAILED, "unreachable"),
    "address beyond its memory": ("(return (i32.const -4))", Code.FAILED, "outside its memory|out of bounds"),
    "length beyond its memory": (
        "(i32.store (i32.const 4) (i32.const -1)) (return (i32.const 0))",
        Code.FAILED,
        "outside its memory|out of bounds",
    ),
    "too long": ("(i32.store (i32.const 4) (i32.const 1048577)) (return (i32.const 0))", Code.BUDGET, "answer"),
    "no UTF-8": (
        "(i32.store (i32.const 0) (i32.const 1050000)) (i32.store (i32.const 4) (i32.const 3)) (return (i32.const 0))",
        Code.FAILED,
        "can't decode byte|invalid utf-8",
    ),
}


@pytest.mark.parametrize("kinds", [(str, never_kept), (as_component,)])
@pytest.mark.parametrize("name", HOSTILE)
def test_a_hostile_module_ends_its_own_command(name: str, kinds: tuple[Callable[[str], str], ...]) -> None:
    """And it ends equally, whether it meets an instance that is kept or a fresh one."""
    body, code, told = HOSTILE[name]
    locals = "(local $to i32) (local $byte i32)"
    module = PUPPET.replace(locals, f"{locals} (if (i32.gt_u (local.get $length) (i32.const 900)) (then {body}))")
    module = module.replace(
        "(func (export", '(func $again (call $again)) (data (i32.const 1050000) "\\"\\ff\\"") (func (export', 1
    )
    steps = set()
    for kind in kinds:
        auction = Auction(kind(module))
        assert auction.play({"ok": None}).code is Code.OK
        outcome = auction.play({"ok": 1, "log": ["x" * 900]})
        assert outcome.code is code
        assert outcome.steps >= STEPS if told == "steps" else 0 < outcome.steps < STEPS, "it is paid for all the same"
        assert re.search(told, outcome.error if code is Code.FAILED else json.loads(outcome.answer)["limit"])
        assert auction.play({"ok": None}).code is Code.OK
        steps.add(outcome.steps)
    assert len(steps) == 1


def test_a_function_may_say_why_it_failed(auction: Auction) -> None:
    outcome = auction.play({"failed": "TypeError: no such bid", "log": ["so far"]})
    assert (outcome.code, outcome.error) == (Code.FAILED, "GuestFailed: message play: TypeError: no such bid")
