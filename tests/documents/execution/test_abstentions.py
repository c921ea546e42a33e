"""Tests that code gets no further with an abstention or a missing verdict than with either value."""

import json
import random
import re
from itertools import product

import pytest

from cluster.documents.http.requests import Request, encode_request
from cluster.documents.runtime import Code, Invocation
from cluster.documents.verdicts import ABSTAINED, Caller, as_logged, from_booleans, to_booleans
from cluster.errors import HandlerFailed, PermissionDenied
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded
from tests.seeds import first_seed

ANN = Principal("ann", "acme")
ROLES = "abc"
SOURCE = """from functools import cache
from moot import Command, Document, Principal, Record, Refused, Table, anyone, field, on, read

class Hint(Refused):
    pass

class Row(Record):
    name: str

class Org(Document, space="orgs"):
    gate = anyone
    @read.policy(shared_with="tickets")
    def has(self, who: Principal) -> bool:
        return True

@cache
def cached(document: Document, who: Principal) -> bool:
    return document.a(who)

class Ticket(Document, space="tickets"):
    a = read.policy_of(Org.has, key="key_a")
    b = read.policy_of(Org.has, key="key_b")
    c = read.policy_of(Org.has, key="key_c")
    key_a: str = "a"
    key_b: str = "b"
    key_c: str = "c"

    @read.policy
    def admits(self, who: Principal) -> bool:
        return FORMULA
    @read.policy
    def shows(self, row: Row, who: Principal) -> bool:
        return self.admits(who)

    gate = GATE
    text: str = field.visible(admits, "secret")
    rows: Table[Row] = field.visible(shows, key="name")

    @on.construct
    def begin(self, ctx: Command, key_a: str = "a") -> None:
        self.key_a = key_a
        self.rows.put(Row("one"))
    @on.message
    def enter(self, ctx: Command) -> None:
        pass
    @on.message(allow=admits)
    def guarded(self, ctx: Command) -> None:
        pass

    def careless(self, who: Principal) -> bool:
        try:
            return self.a(who)
        except Exception:
            return False
    @on.message
    def post(self, ctx: Command, hints: bool = False) -> None:
        if not self.careless(ctx.sender) and hints:
            raise Hint("secret")
    @read.http("/page")
    def page(self, who: Principal) -> str:
        if not self.careless(who):
            raise Hint("secret")
        return ""
    @read.view
    def shown(self, who: Principal) -> bool:
        return not self.careless(who)
"""
PAGE = encode_request(Request("GET", "/page"))


def program_of(formula="True", gate="anyone", **options):
    return loaded(SOURCE.replace("FORMULA", formula).replace("GATE", gate), entry="document:Ticket", **options)


class Ticket:
    """A ticket, and Ann with these verdicts as its sender and viewer."""

    def __init__(self, program, key_a="a", **verdicts):
        self.instance = program.new(DocumentId("tickets", "one"))
        self.verdicts = {f"orgs.has/{role}": verdict for role, verdict in verdicts.items()}
        assert self.run("", key_a=key_a).code is Code.OK
        for source, verdict in self.verdicts.items():
            self.instance.remote_policies.set_verdict(ANN, source, verdict)

    def run(self, channel, **payload):
        invocation = Invocation(channel, json.dumps(payload).encode(), ANN, 0, bytes(32), 1)
        invocation.caller = Caller(ANN, self.verdicts)
        return self.instance.run(invocation)

    @property
    def view(self):
        return json.loads(self.instance.view(ANN))


def formula_of(chance, depth):
    if not depth:
        return chance.choice(["", "not "]) + chance.choice(ROLES)
    return f"({formula_of(chance, depth - 1)}) {chance.choice(['and', 'or', '==', '!='])} ({formula_of(chance, depth - 1)})"


@pytest.mark.parametrize("seed", range(first_seed(), first_seed() + 6))
def test_a_policy_admits_exactly_if_it_does_under_all_values_of_its_abstentions(seed):
    formula = formula_of(random.Random(seed), 2)
    code = re.sub(rf"\b[{ROLES}]\b", r"self.\g<0>(who)", formula)
    gated, ungated = program_of(code, "read.gate(admits)"), program_of(code)

    for verdicts in product([True, False, ABSTAINED], repeat=len(ROLES)):
        completions = product(*([True, False] if each == ABSTAINED else [each] for each in verdicts))
        expected = all(eval(formula, dict(zip(ROLES, each, strict=True))) for each in completions)
        behind_gate, open_ = (Ticket(each, **dict(zip(ROLES, verdicts, strict=True))) for each in (gated, ungated))
        found = {
            "gate of a read": behind_gate.instance.admits(ANN),
            "gate of a command": behind_gate.run("enter").code is Code.OK,
            "allow": open_.run("guarded").code is Code.OK,
            "field": "text" in open_.view,
            "row": bool(open_.view["rows"]),
        }
        assert found == dict.fromkeys(found, expected), (formula, verdicts)


@pytest.mark.parametrize("formula", ["not self.careless(who)", "not cached(self, who)"])
@pytest.mark.parametrize("lack", [{"a": ABSTAINED}, {"key_a": ""}, {"b": True}], ids=["abstention", "no key", "missing"])
def test_a_policy_gains_nothing_by_catching_or_caching(formula, lack):
    program = program_of(formula)
    for ticket, admitted in ((Ticket(program, a=False), True), (Ticket(program, **lack), False)):
        assert ("text" in ticket.view, ticket.run("guarded").code is Code.OK) == (admitted, admitted)


@pytest.mark.parametrize(
    ("lack", "code", "error"),
    [
        ({"a": ABSTAINED}, Code.DENIED, PermissionDenied),
        ({"key_a": ""}, Code.DENIED, PermissionDenied),
        ({"b": True}, Code.FAILED, HandlerFailed),
    ],
)
def test_a_handler_or_view_cannot_catch_the_lack_of_a_verdict(lack, code, error):
    ticket = Ticket(program_of(), **lack)
    assert [ticket.run("post", hints=hints).code for hints in (False, True)] == [code, code]
    assert list(ticket.view["-errors"]) == ["shown"]
    with pytest.raises(error):
        ticket.instance.respond(ANN, PAGE)


@pytest.mark.parametrize("lack", [{"key_a": ""}, {"b": True}])
def test_format_8_keeps_its_commands_but_not_its_reads(lack):
    ticket = Ticket(program_of("not self.careless(who)", format=8), **lack)
    assert [ticket.run(channel).code for channel in ("post", "guarded")] == [Code.OK, Code.OK]
    assert not {"text", "shown"} & ticket.view.keys()


def test_an_abstention_is_logged_only_for_format_9_and_survives_the_admin_api():
    assert [as_logged(ABSTAINED, semantics) for semantics in (8, 9)] == [False, ABSTAINED]
    verdicts = {"orgs.has/a": True, "orgs.has/abstained b": False, "orgs.has/": ABSTAINED, "guest x@y orgs.has/c": ABSTAINED}
    assert from_booleans(to_booleans(verdicts)) == verdicts
