"""Tests for documents whose module is a JavaScript program: its requests, its access to state, and its cost."""

from __future__ import annotations

import gc
import json
from collections import Counter
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from tests.documents.conftest import loaded_from

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import READ_BYTES_MAX, Code
from cluster.documents.state.operator_patch import OPERATIONS_MAX
from cluster.documents.wasm.engine import instance_cache
from cluster.documents.wasm.engine.core_module import SLOTS
from cluster.documents.wasm.engine.interpreter import JavaScript
from cluster.errors import HandlerRefused, InvalidBundle
from cluster.ids import DocumentId, Principal
from cluster.pytest_plugin import Simulate
from cluster.tools.stubs.python import python_stub
from tests.documents.wasm.auctions import ANN, Auction
from tests.documents.wasm.program_bundles import PROGRAM, bundle
from tests.stored_bundles import stored


class Bank(Auction):
    """One bank, and the log that it was fed."""

    def __init__(self) -> None:
        self.program = BundleLoader().load(bundle().encode())
        self.instance = self.program.new(DocumentId("bank", "one"))
        self.index = 0
        assert self.run("").code is Code.OK


@pytest.fixture
def bank() -> Bank:
    return Bank()


def look(bank: Bank, field: str, key: str = "") -> str:
    """What a program is given."""
    outcome = bank.run("look", field=field, key=key)
    assert outcome.code is Code.OK, outcome.error
    answer: str = json.loads(outcome.answer)
    return answer


def test_a_program_reads_what_it_needs_and_puts_rows(simulate: Simulate, tmp_path: Path) -> None:
    for name, content in bundle().files:
        (tmp_path / name).write_bytes(content)
    bank = simulate(tmp_path)
    ann, bob = bank.visitor("ann@acme"), bank.visitor("bob@acme")
    screen = bob.watch()
    ann.open(cents=500)
    ann.pay(to="bob@acme", cents=100)
    assert screen.view["accounts"]["bob@acme"]["cents"] == screen.view["mine"] == 100
    with pytest.raises(Exception, match="You have less"):
        bob.pay(to="ann@acme", cents=101)
    bank.advance(timedelta(seconds=1))
    assert screen.view["sum"] == 502


def test_callers_get_the_text_of_a_refusal_without_its_fields(simulate: Simulate, tmp_path: Path) -> None:
    program = PROGRAM.replace('name: "Poor"', 'name: "Poor", arguments: [cents]')
    refusals = {"Poor": {"text": "You have less.", "fields": {"cents": "int"}}}
    for name, content in bundle(program, refusals=refusals).files:
        (tmp_path / name).write_bytes(content)
    with pytest.raises(Exception, match="You have less") as refused:
        simulate(tmp_path).visitor("bob@acme").pay(to="ann@acme", cents=101)
    sent = refused.value.__cause__
    assert isinstance(sent, HandlerRefused)
    assert (sent.message, sent.details["arguments"]) == ("You have less.", "[101]")


def test_a_read_gives_a_field_or_one_of_its_rows_or_entries(bank: Bank) -> None:
    bank.run("open", cents=5)
    patch = [{"op": "add", "path": "/notes/7", "value": "é"}]
    assert bank.run("patch", patch=json.dumps(patch)).code is Code.OK
    account = {"owner": "ann@acme", "cents": 5}
    assert json.loads(look(bank, "accounts")) == {"ann@acme": account}
    assert json.loads(look(bank, "accounts", "ann@acme")) == account
    assert [look(bank, "accounts", "bob@acme"), look(bank, "notes", "8")] == ["", ""]
    assert [look(bank, "notes"), look(bank, "notes", "7"), look(bank, "name")] == ['{"7":"é"}', '"é"', '"bank"']


@pytest.mark.parametrize(
    ("field", "key", "told"),
    [
        ("nothing", "", "there is no field 'nothing'"),
        ("-alarms", "", "there is no field '-alarms'"),
        ("#", "paid", "there is no field '#'"),
        ("paid", "x", "int has no keyed entries"),
        ("notes", "x", "notes['x']"),
        ("accounts", "nobody", "accounts['nobody']"),
    ],
)
def test_a_value_that_the_state_cannot_hold_fails_the_command(bank: Bank, field: str, key: str, told: str) -> None:
    outcome = bank.run("look", field=field, key=key)
    assert outcome.code is Code.FAILED
    assert told in outcome.error


def test_the_size_of_a_table_is_readable_since_format_4(bank: Bank) -> None:
    bank.run("open", cents=5)
    assert look(bank, "#", "accounts") == "1"
    older = BundleLoader().load(stored(bundle(), 3).encode())
    bank.instance = older.load(DocumentId("bank", "one"), bank.instance.dump())
    assert "there is no field '#'" in bank.run("look", field="#", key="accounts").error


def test_a_required_argument_may_follow_an_optional_one_since_format_4() -> None:
    args = {"field": {"type": "str", "default": "paid"}, "key": "str"}
    code = bundle(messages={"look": {"args": args, "result": "str"}}, alarms={"interest": {"args": args}})
    program = BundleLoader().load(code.encode())
    compile(python_stub(program.schema(), "bank"), "stub", "exec")
    bank = Bank()
    bank.program, bank.instance = program, program.load(DocumentId("bank", "one"), bank.instance.dump())
    assert bank.run("look", key="").answer == b'"0"'
    with pytest.raises(InvalidBundle, match="non-default argument"):
        BundleLoader().load(stored(code, 3).encode())


def test_reads_are_charged_by_result_size_and_have_a_limit(bank: Bank) -> None:
    def steps(size: int) -> int:
        note = [{"op": "put", "path": "/notes/1", "value": "x" * size}]
        assert bank.run("patch", patch=json.dumps(note)).code is Code.OK
        return bank.run("look", field="notes", key="1").steps

    assert steps(80_000) - steps(40_000) > 40_000 // 8
    for key in range(5):
        note = [{"op": "put", "path": f"/notes/{key}", "value": "x" * (READ_BYTES_MAX // 5)}]
        assert bank.run("patch", patch=json.dumps(note)).code is Code.OK
    outcome = bank.run("look", field="notes", key="")
    assert (outcome.code, outcome.answer) == (Code.BUDGET, b'{"limit":"read"}')
    assert outcome.error == f"  in message look\nBudgetExceeded: the read limit was reached: {READ_BYTES_MAX}"


@pytest.mark.slow
def test_views_that_read_too_much_leave_no_instance_behind() -> None:
    """An error that holds its instance until garbage collection would use up the engine's slots."""
    program = PROGRAM.replace("({ ok: account(who)?.cents ?? 0 })", '({ ok: mootRead("notes", "").length })')
    bank = Bank()
    bank.instance = BundleLoader().load(bundle(program).encode()).load(DocumentId("bank", "one"), bank.instance.dump())
    for key in range(5):
        note = [{"op": "put", "path": f"/notes/{key}", "value": "x" * (READ_BYTES_MAX // 5)}]
        assert bank.run("patch", patch=json.dumps(note)).code is Code.OK
    gc.disable()  # as nodes do
    try:
        for viewer in range(SLOTS + 1):
            bank.instance.view(Principal(f"viewer{viewer}", "acme"))
        assert bank.run("open", cents=1).code is Code.OK
    finally:
        gc.enable()
    assert "the read limit" in str(bank.instance.read_failures())


@pytest.mark.slow
def test_a_handler_changes_thousands_of_rows_but_not_as_many_other_places(bank: Bank) -> None:
    owners = [f"{number}@acme" for number in range(2000)]
    rows = [{"op": "put", "path": f"/accounts/{owner}", "value": {"owner": owner, "cents": 1}} for owner in owners]
    outcome = bank.run("patch", patch=json.dumps(rows))
    assert outcome.code is Code.OK, outcome.error
    assert bank.view()["sum"] == len(owners)
    for path in ("/notes/1", "/accounts/0@acme/cents"):
        others = [{"op": "replace", "path": path, "value": 1}] * (OPERATIONS_MAX + 1)
        assert f"at most {OPERATIONS_MAX} operations" in bank.run("patch", patch=json.dumps(others)).error


def test_comparing_a_call_does_not_change_its_cost(bank: Bank, monkeypatch: pytest.MonkeyPatch) -> None:
    note = [{"op": "put", "path": "/notes/1", "value": "x" * 200_000}]
    assert bank.run("patch", patch=json.dumps(note)).code is Code.OK
    first = bank.run("look", field="notes", key="2")
    monkeypatch.setattr(instance_cache, "COMPARED_EVERY", 1)
    compared = bank.run("look", field="notes", key="2")
    assert (compared.answer, compared.steps) == (first.answer, first.steps)
    assert len(look(bank, "notes", "1")) > 200_000


def test_put_adds_a_row_or_replaces_it_in_the_order_of_the_patch(bank: Bank) -> None:
    def put(cents: int) -> dict[str, Any]:
        return {"op": "put", "path": "/accounts/bob@acme", "value": {"owner": "bob@acme", "cents": cents}}

    remove = {"op": "remove", "path": "/accounts/bob@acme"}
    assert bank.run("patch", patch=json.dumps([put(1), put(2), remove, put(3)])).code is Code.OK
    assert bank.view()["accounts"]["bob@acme"]["cents"] == 3
    wrong = put(1) | {"path": "/accounts/ann@acme"}
    assert "does not match the key in the path" in bank.run("patch", patch=json.dumps([put(9), wrong])).error


def test_requests_to_a_program_contain_no_state(bank: Bank) -> None:
    assert json.loads(bank.run("ask").answer) == "do,name,args,who,now,index,cause"


def test_random_digits_are_given_to_commands_that_ask(bank: Bank) -> None:
    digits = look(bank, "", "random")
    assert len(bytes.fromhex(digits)) == 32
    assert look(bank, "", "random") == digits, "the tests give each command the same seed"
    assert "there is no field ''" in bank.run("look", field="", key="other").error


def test_a_view_is_recomputed_when_its_inputs_change(bank: Bank, monkeypatch: pytest.MonkeyPatch) -> None:
    asked: Counter[str] = Counter()
    call = JavaScript.call

    def counted(self: JavaScript, request: bytes, *more: Any) -> Any:
        asked[json.loads(request)["name"]] += 1
        return call(self, request, *more)

    monkeypatch.setattr(JavaScript, "call", counted)

    def made(patch: dict[str, Any]) -> int:
        """How often the sum is made anew after a change."""
        assert bank.run("patch", patch=json.dumps([patch])).code is Code.OK
        before = asked["sum"]
        assert bank.view()["sum"] == sum(each["cents"] for each in bank.view()["accounts"].values())
        return asked["sum"] - before

    bob = {"owner": "bob@acme", "cents": 1}
    assert made({"op": "put", "path": "/accounts/bob@acme", "value": bob}) == 1
    assert made({"op": "replace", "path": "/paid", "value": 9}) == 0
    assert made({"op": "put", "path": "/accounts/bob@acme", "value": bob | {"cents": 2}}) == 1


def test_a_text_is_not_a_program_before_format_3() -> None:
    with pytest.raises(InvalidBundle, match="core module nor a component"):
        BundleLoader().load(stored(bundle(), 2).encode())


def test_an_invalid_declaration_is_reported_with_its_location() -> None:
    with pytest.raises(InvalidBundle, match=r"messages.open: .*omit `reads`"):
        BundleLoader().load(bundle(messages={"open": {"args": {"cents": "int"}, "reads": ["paid"]}}).encode())
    with pytest.raises(InvalidBundle, match=r"bank.js:1: module: the program failed to start: SyntaxError"):
        BundleLoader().load(bundle("const = 5").encode())


@pytest.mark.parametrize(
    ("link", "told"),
    [
        ({"export": "sum"}, "there is no export 'sum'"),
        ({"export": "sum", "space": "No Space", "value": "int"}, "space"),
        ({"export": "__slots__", "space": "banks", "value": "int"}, "'__slots__' is not a valid name"),
        ({"export": "sum", "space": "banks", "value": "Blob"}, "other contains a blob"),
    ],
)
def test_an_invalid_link_is_reported_with_its_location(link: dict[str, str], told: str) -> None:
    with pytest.raises(InvalidBundle, match=f"links.other: .*{told}"):
        BundleLoader().load(bundle(links={"other": link}).encode())


def test_every_handler_of_a_program_depends_on_all_links() -> None:
    links = {"other": {"export": "sum", "space": "banks", "value": "int"}}
    uses = BundleLoader().load(bundle(links=links, views={}).encode()).link_uses
    assert (uses.of_request("open", b"{}"), uses.watch) == ({"banks.sum"}, set())


@pytest.mark.parametrize(
    ("changes", "told"),
    [
        ({"source": "sum"}, "there is no export 'sum'"),
        ({"gate": "self.paid > 0"}, "self has no field 'paid'"),
        ({"measures": {}}, "All has 0 measures"),
        ({"measures": {"it": {"kind": "mean"}}}, "Invalid value 'mean'"),
        ({"measures": {"it": {"kind": "count", "by": "cents"}}}, "unknown field `by`"),
        ({"measures": {"it": {"kind": "sum", "by": "owner"}}}, "sum cannot use Principal"),
        ({"measures": {"it": {"kind": "top", "by": "cents", "most": 0}}}, "most"),
        ({"measures": {"__slots__": {"kind": "count"}}}, "'__slots__' is not a valid name"),
    ],
)
def test_an_invalid_aggregate_is_reported_with_its_location(changes: dict[str, Any], told: str) -> None:
    aggregate = {"source": "first", "gate": "anyone", "measures": {"it": {"kind": "count"}}} | changes
    with pytest.raises(InvalidBundle, match=f"aggregates.All: .*{told}"):
        BundleLoader().load(bundle(exports={"first": {"result": "Account"}}, aggregates={"All": aggregate}).encode())


def test_a_manifest_can_rank_an_index() -> None:
    aggregate = {"source": "title", "gate": "anyone", "measures": {"it": {"kind": "index", "words": "text", "ranked": True}}}
    records = {"Account": {"owner": "Principal", "cents": "int"}, "Title": {"text": "str"}}
    ranked = bundle(records=records, exports={"title": {"result": "Title"}}, aggregates={"All": aggregate})
    assert BundleLoader().load(ranked.encode()).aggregates["All"].indexes["it"].search.is_ranked


WORDY: dict[str, Any] = {
    "document": "Post",
    "module": "post.js",
    "gate": "self.is",
    "records": {"Letter": {"from": "Principal"}},
    "policies": {"wrote": "row.from == who and who != 'row.from@acme'"},
    "fields": {"is": {"type": "bool", "default": True}, "in": {"type": "Table[Letter]", "key": "from", "visible": "wrote"}},
    "messages": {"pass": {"args": dict.fromkeys(("from", "who", "before"), "str"), "result": "dict[str, str]"}},
    "views": {"as": {"args": {"not": "str"}, "result": "dict[str, str]"}},
}
ECHO = """(text) => {
  const { args, who } = JSON.parse(text);
  return JSON.stringify({ ok: args, patch: who ? [{ op: "put", path: "/in/" + who, value: { from: who } }] : [] });
}"""


def test_names_need_not_be_those_of_python(simulate: Simulate, tmp_path: Path) -> None:
    (tmp_path / "document.json").write_text(json.dumps(WORDY))
    (tmp_path / "post.js").write_text(ECHO)
    post = simulate(tmp_path)
    args = {name: name.upper() for name in WORDY["messages"]["pass"]["args"]}
    for who in ("ann@acme", "row.from@acme"):
        assert post.visitor(who).send("pass", args) == args
    seen = post.visitor("ann@acme").view({"as": {"not": "x"}})
    assert seen == {"in": {"ann@acme": {"from": "ann@acme"}}, "as": {"not": "x"}}
    assert post.visitor("row.from@acme").view()["in"] == {}
    stub = python_stub(loaded_from(tmp_path).schema(), "post")
    assert '{"from": from_, "who": who' in stub
    compile(stub, "post_client.py", "exec")


def test_an_error_fails_the_command_and_has_its_line(bank: Bank) -> None:
    bank.run("open", cents=5)
    outcome = bank.run("patch", patch="no JSON")
    assert outcome.code is Code.FAILED
    assert "SyntaxError" in outcome.error
    assert "at patch (<input>:18:" in outcome.error
    assert bank.view(Principal("bob", "acme"))["mine"] == 0
    assert bank.view(ANN)["mine"] == 5
