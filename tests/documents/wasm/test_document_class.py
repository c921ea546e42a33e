"""Tests the class that a manifest declares: which format each member needs, and what its functions receive."""

import json

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.http.requests import Request, encode_request
from cluster.documents.runtime import HTTP_CHANNEL, Code, Invocation
from cluster.errors import InvalidBundle
from cluster.foundation.session.claims import IDENTIFY_CHANNEL, encode_claims
from cluster.ids import DocumentId, Principal
from tests.documents.wasm.auctions import ANN, PUPPET, compiled
from tests.stored_bundles import stored

MANIFEST = {
    "document": "Desk",
    "gate": "anyone",
    "records": {"Row": {"name": "str", "size": "int"}},
    "fields": {
        "org": {"type": "str", "default": "acme"},
        "seen": {"type": "str", "default": "", "visible": "public"},
        "rows": {"type": "Table[Row]", "key": "name"},
        "file": {"type": "Blob | None", "default": None},
    },
}
ROLES = {"roles": {"is_agent": {"policy": "orgs.is_agent", "key": "org"}}}
PROGRAM = """(text) => {
  const request = JSON.parse(text);
  const seeing = (value) => ({ ok: null, patch: [{ op: "replace", path: "/seen", value }] });
  const functions = {
    identify: () => seeing(JSON.stringify(request.args)),
    post: () => ({ ok: request.http.body.size }),
    upload: () => ({ ok: null, patch: [{ op: "replace", path: "/file", value: request.args.file }] }),
    look: () => ({ ok: mootRead(request.args.field, request.args.key) }),
  };
  return JSON.stringify(functions[request.name || request.do]());
}"""
LOOK = {"messages": {"look": {"args": {"field": "str", "key": "str"}, "result": "str"}}}


def load(format=8, program="", **changes):
    module = ("desk.js", program.encode()) if program else ("desk.wasm", compiled(PUPPET))
    manifest = json.dumps(MANIFEST | {"module": module[0]} | changes).encode()
    return BundleLoader().load(stored(Bundle("document", (module, ("document.json", manifest))), format).encode())


def created(program):
    document = program.new(DocumentId("desks", "one"))
    assert document.run(Invocation("", b"{}", ANN, 0, bytes(32), 1)).code is Code.OK
    return document


def run(document, channel, payload):
    if isinstance(payload, dict):
        payload = json.dumps(payload).encode()
    return document.run(Invocation(channel, payload, ANN, 0, bytes(32), 2))


@pytest.mark.parametrize(
    ("format", "changes", "reason"),
    [
        (3, {"messages": {"say": {"args": {"before": "int"}}}}, "cannot be named before"),
        (3, {"views": {"pair": {"result": "tuple[list[int], int]"}}}, "views.pair"),
        (4, {"messages": {"say": {"args": {"a": {"type": "int", "default": 0}, "b": "int"}}}}, "messages.say"),
    ],
)
def test_a_member_needs_the_format_that_introduced_it(format, changes, reason):
    assert load(format, **changes).semantics == format
    with pytest.raises(InvalidBundle, match=reason):
        load(format - 1, **changes)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"roles": {"_agent": ROLES["roles"]["is_agent"]}}, "'_agent' is not a valid name"),
        ({"roles": {"seen": ROLES["roles"]["is_agent"]}}, "the name seen is taken"),
        ({"roles": {"is_agent": {"policy": "No.is_agent", "key": "org"}}}, "space name 'No' must match"),
        (ROLES | {"construct": {"reads": ["is_agent"]}}, "constructor cannot read a role"),
        ({"messages": {"seen": {}}}, "the name seen is taken"),
    ],
)
def test_an_invalid_role_or_name_is_rejected(changes, reason):
    with pytest.raises(InvalidBundle, match=reason):
        load(**changes)


def test_measures_take_their_options_and_scopes():
    scope = {"scope": "name", "allow": "is_open"}
    measures = {
        "total": {"kind": "sum", "by": "size"},
        "here": {"kind": "sum", "by": "size", **scope},
        "all": {"kind": "index", "by": ["size"], "words": "name", "ranked": True},
        "mine": {"kind": "index", "by": ["size"], **scope},
    }
    aggregates = {"Sizes": {"source": "row", "gate": "anyone", "measures": measures}}
    sizes = load(policies={"is_open": "True"}, exports={"row": {"result": "Row"}}, aggregates=aggregates).aggregates["Sizes"]
    pages = {name: sizes.page(name, b'{"where":{"name":"a"}}') for name in ("here", "all", "mine")}
    assert {name: (page.personal, page.scope and page.scope.key) for name, page in pages.items()} == {
        "here": (False, "a"),
        "all": (False, None),
        "mine": (False, "a"),
    }
    assert list(sizes.total().result()["value"]) == ["total"]


@pytest.mark.parametrize(
    ("feed", "followers"), [({}, []), ({"feed": "anyone"}, ["ann", "bob"]), ({"feed": "who == 'bob@acme'"}, ["bob"])]
)
def test_an_aggregate_grants_its_feed_by_a_condition(feed, followers):
    aggregates = {"Sizes": {"source": "row", "gate": "anyone", "measures": {"feed": {"kind": "count"}}, **feed}}
    sizes = load(9, exports={"row": {"result": "Row"}}, aggregates=aggregates).aggregates["Sizes"]
    assert [who for who in ("ann", "bob") if sizes.grants_feed(Principal(who, "acme"))] == followers


def test_a_changed_condition_excludes_what_older_code_exported():
    def declare(gate, feed):
        sizes = {"source": "row", "gate": f"who == '{gate}'", "feed": f"who == '{feed}'", "measures": {"n": {"kind": "count"}}}
        return load(9, exports={"row": {"result": "Row"}}, aggregates={"Sizes": sizes}).aggregates["Sizes"]

    old = declare(ANN, ANN).outline
    changed = [declare("bob@acme", ANN), declare(ANN, "bob@acme")]
    assert [(new.includes(old), new.includes(old, feed=True)) for new in changed] == [(False, False), (True, False)]


def test_identify_receives_each_claim_and_may_read_any_role():
    program = load(program=PROGRAM, identify={}, **ROLES)
    assert program.remote_policy_uses.of_request(IDENTIFY_CHANNEL, b"{}")
    document = created(program)
    assert run(document, IDENTIFY_CHANNEL, encode_claims("ann@acme.com", ["staff"], 0, 1_000)).code is Code.OK
    claims = json.loads(json.loads(document.view(ANN))["seen"])
    assert claims == {
        "email": "ann@acme.com",
        "groups": ["staff"],
        "issued": "1970-01-01T00:00:00.000Z",
        "expires": "1970-01-01T00:00:01.000Z",
    }


def test_a_route_receives_its_typed_body_with_safe_integers():
    route = {"path": "/", "method": "POST", "body": "Row", "result": "int", "safe_integers": ["request.body.size"]}
    program = load(program=PROGRAM, routes={"post": route})
    assert [kind.name for kind in program.body_types.all] == ["Row"]
    document = created(program)

    def post(size):
        body = json.dumps({"name": "a", "size": size}).encode()
        return run(document, HTTP_CHANNEL, encode_request(Request("POST", "/", body=body)))

    assert post(7).code is Code.OK
    assert post(str(2**53)).code is Code.REFUSED


def test_a_program_can_count_rows_from_format_4_on():
    asked = {"field": "#", "key": "rows"}
    assert run(created(load(4, PROGRAM, **LOOK)), "look", asked).answer == b'"0"'
    assert run(created(load(3, PROGRAM, **LOOK)), "look", asked).code is Code.FAILED


def test_a_program_cannot_read_a_role_with_a_malformed_question():
    outcome = run(created(load(program=PROGRAM, **LOOK, **ROLES)), "look", {"field": "is_agent", "key": "ann"})
    assert "is_agent: JSON is malformed" in outcome.error


def test_a_program_cannot_read_the_state_at_startup():
    with pytest.raises(InvalidBundle, match="the state cannot be read at startup"):
        load(program=f'(mootRead("seen", ""), {PROGRAM})')


@pytest.mark.parametrize(("stale_ok", "admitted"), [(False, True), (True, False)])
def test_a_gate_cannot_read_a_link_that_may_be_stale(stale_ok, admitted):
    program = '(text) => JSON.stringify({ ok: mootRead("other", "a") === "" })'
    links = {"other": {"export": "open", "space": "orgs", "value": "bool", "stale_ok": stale_ok}}
    desks = load(program=program, links=links, gate={}, views={"empty": {"result": "bool"}})
    assert desks.new(DocumentId("desks", "one")).admits(ANN) is admitted


def test_a_view_may_read_a_link_that_may_be_stale():
    program = '(text) => JSON.stringify({ ok: JSON.parse(text).do === "view" ? mootRead("other", "a") === "" : [] })'
    links = {"other": {"export": "open", "space": "orgs", "value": "bool", "many": True, "stale_ok": True}}
    desks = load(program=program, links=links, views={"empty": {"result": "bool"}})
    assert json.loads(created(desks).view(ANN))["empty"] is True


@pytest.mark.parametrize(("format", "code"), [(4, Code.FAILED), (5, Code.OK)])
def test_a_response_may_refer_to_a_received_blob_from_format_5_on(format, code):
    program = load(format, PROGRAM, messages={"upload": {"args": {"file": "Blob"}}})
    payload = program.check("upload", b'{"file":{"data":"YQ==","media_type":"text/plain"}}')
    assert run(created(program), "upload", payload).code is code


def test_only_an_export_that_names_readers_cannot_read_a_link_that_may_be_stale():
    program = """(text) => {
      const request = JSON.parse(text);
      if (request.do !== "export" && request.do !== "view") return '{"ok":[]}';
      mootRead("other", "a");
      return JSON.stringify({ ok: { reader: "ann@acme", size: 1 } });
    }"""
    desks = load(
        program=program,
        records=MANIFEST["records"] | {"Entry": {"reader": "Principal", "size": "int"}},
        links={"other": {"export": "open", "space": "orgs", "value": "bool", "many": True, "stale_ok": True}},
        exports={"entry": {"result": "Entry"}, "plain": {"result": "Entry"}},
        aggregates={
            "Mine": {
                "source": "entry",
                "gate": "anyone",
                "measures": {"all": {"kind": "index", "by": ["size"], "of": "reader"}},
            }
        },
    )
    document = created(desks)
    assert [document.exported(name, ANN) is not None for name in ("entry", "plain")] == [False, True]


@pytest.mark.parametrize(
    ("program", "reads", "uses"), [("", [], False), ("", ["is_agent"], True), pytest.param(PROGRAM, [], True, id="program")]
)
def test_a_read_uses_the_roles_that_it_lists_or_all_if_it_is_a_program(program, reads, uses):
    desks = load(program=program, routes={"get": {"path": "/", "result": "int", "reads": reads}}, **ROLES)
    assert bool(desks.remote_policy_uses.of_request(HTTP_CHANNEL, encode_request(Request("GET", "/")))) is uses


@pytest.mark.parametrize(("format", "code"), [(2, Code.FAILED), (3, Code.OK)])
def test_a_module_can_send_a_message_from_format_3_on(format, code):
    document = created(load(format, messages={"play": {"args": {"answer": "str"}}}))
    answer = {"ok": None, "effects": [{"do": "send", "to": "other", "call": "play", "args": {"answer": ""}}]}
    assert run(document, "play", {"answer": json.dumps(answer)}).code is code
