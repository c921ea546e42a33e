"""Tests that declarations that expose more than they appear to are rejected.

Code that is already deployed still loads, and is reported.
"""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.deploy.new_code import deployable
from cluster.documents.runtime import Code
from cluster.errors import InvalidBundle
from cluster.ids import Principal
from tests.documents.api.policy_documents import IMPORTS, PEOPLE, Subject, policy

HEAD = f"""import functools
from typing import Annotated, NewType
{IMPORTS}
User = NewType("User", Principal)
class Row(Record):
    owner: str = ""
    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who != self.owner
class Rang(Event):
    pass
class Open(Document):
    gate = anyone
    owner: str = field.public("")
    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who != self.owner
"""
SUB, CHILD = "class Sub(Open):\n", "class Sub(Base):\n"
BASE = "class Base(Open):\n"
TEXT = "    text: str = field.visible(may, 'secret')\n"
HOLDS_NOTE = SUB + "    note: Note = field.public(Note())\n"
HOOK = BASE + "    may = anyone\n" + TEXT
ENTER = "class Base(Document):\n" + policy("ann bob", "enter", "@read.gate") + CHILD
MASK = "    @property\n    def owner(self) -> str:\n        return '***'\n"
TELL = "    {}\n    def tell(self, ctx: Command) -> None:\n        pass\n"
CARD = "    {}\n    def card(self) -> str:\n        return ''\n"
VIEW = "    @read.view\n    def hand(self, {}) -> str:\n        return ''\n"
RULE = "    @read.policy\n    def may(self, {}) -> bool:\n        return True\n"
ROWS = "    rows: Table[Row] = field.visible(may)\n"


def namesakes(parent: str, use: str) -> str:
    """Two classes with a policy `may`. The wide one has the member `use`."""
    return f"class Wiki{parent}:\n{policy('ann bob')}{use}class Payroll{parent}:\n{policy('ann')}{TEXT}"


PAGE = "    page: str = field.visible(may, '')\n"
MIXED = "class Sub(Wiki, Payroll, Open):\n    pass\n"
WITHHELD = {
    "policy of a record": (SUB + TEXT.replace("may", "Row.is_owner"), "with a Sub as `self`"),
    "policy of a document": (
        "class Note(Record):\n    owner: str = ''\n" + TEXT.replace("may", "Open.is_owner") + HOLDS_NOTE,
        "with a Note as `self`",
    ),
    "policy of an inner record": (
        "class Note(Record):\n    owner: str = ''\n    row: Row = field.visible(Row.is_owner, Row('secret'))\n" + HOLDS_NOTE,
        "with a Note as `self`",
    ),
    "row without a viewer": (SUB + RULE.format("row: Row") + TEXT, "must be the viewer"),
    "unmarked override of anyone": (HOOK + CHILD + policy("ann", decorator=""), "not marked as one"),
}
"""Classes that would show bob a secret, with the reason for their refusal. Deployed code no longer shows it."""
REPORTED = WITHHELD | {
    "row last": (SUB + RULE.format("user: User, row") + ROWS, "must be the viewer"),
    "row last, in strings": (SUB + RULE.format("user: 'User | None', row") + ROWS, "must be the viewer"),
    "row last in an override": (BASE + RULE.format("row, who") + ROWS + CHILD + RULE.format("who, row"), "must be the viewer"),
    "policy named gate": (ENTER + policy("ann") + "    gate = may\n", "not marked as the gate"),
    "method named gate": (ENTER + policy("ann", "gate", ""), "not marked as the gate"),
    "property": (SUB + MASK, "overrides a field"),
    "property of a record": ("class Note(Row):\n" + MASK + HOLDS_NOTE, "overrides a field"),
    "bare annotation": (SUB + "    owner: str\n", "no visibility marker"),
    **{
        f"who: {kind}": (SUB + VIEW.format(f"who: {kind}"), "could choose `who`")
        for kind in ("User", "Annotated[Principal, 'viewer']", "Principal | None", "str")
    },
}
UNDEPLOYABLE = {
    "namesake, field": (namesakes("", PAGE) + MIXED, "uses its own"),
    "namesake, handler": (namesakes("", TELL.format("@on.message(allow=may)")) + MIXED, "uses its own"),
    "namesake, view": (
        namesakes("", VIEW.format("who: Principal").replace("''", "str(self.may(who))")) + MIXED,
        "uses its own",
    ),
    "namesake, record": (namesakes("(Record)", PAGE) + "class Note(Wiki, Payroll):\n    pass\n" + HOLDS_NOTE, "uses its own"),
    "dropped allow": (
        BASE + TELL.format("@on.message(allow=Open.is_owner)") + CHILD + TELL.format("@on.message"),
        "omits the policy is_owner",
    ),
    "dropped to": (
        BASE + CARD.format("@read.export(to=Open.is_owner)") + CHILD + CARD.format("@read.export"),
        "omits the policy is_owner",
    ),
}
"""Classes that released versions ran as their authors may have meant them, so they must still load."""
ACCEPTED = {
    "interface of a mixin": "class Owned:\n    owner: str\nclass Sub(Owned, Open):\n    pass\n",
    "allow=anyone": BASE + TELL.format("@on.message(allow=Open.is_owner)") + CHILD + TELL.format("@on.message(allow=anyone)"),
    "chosen who": SUB + VIEW.format("*, who: str"),
    "policy without self": "class Note(Record):\n" + policy("ann") + SUB + TEXT.replace("may", "Note.may"),
    "policy of a similar record": "class Note(Record):\n    owner: str = ''\n"
    + TEXT.replace("may", "Row.is_owner")
    + HOLDS_NOTE,
    "helper with an option": SUB + RULE.format("who: Principal, strict: bool = True"),
    "gate that asks gate": ENTER.replace("who.agent in ['ann', 'bob']", "self.gate(who)") + policy("ann", "gate", ""),
}


@pytest.mark.parametrize("case", REPORTED)
def test_a_mistake_is_refused_and_reported_in_deployed_code(case: str) -> None:
    source, reason = REPORTED[case]
    with pytest.raises(InvalidBundle, match=rf"document.py:\d+: .*{reason}"):
        Subject(HEAD + source)
    deployed = Subject(HEAD + source, format=3)
    assert any(reason in exposure for exposure in deployed.program.declaration.exposures)
    if case in WITHHELD:
        assert "secret" not in str(deployed.view("bob"))


@pytest.mark.parametrize("format", [3, FORMAT])
@pytest.mark.parametrize("case", UNDEPLOYABLE)
def test_ambiguous_code_is_not_deployable_and_exposes_nothing_more_if_stored(case: str, format: int) -> None:
    source, reason = UNDEPLOYABLE[case]
    subject = Subject(HEAD + source, format)
    with pytest.raises(InvalidBundle, match=rf"document.py:\d+: .*{reason}"):
        deployable(subject.program)
    assert "secret" not in str(subject.view("bob"))
    assert ("secret" in str(subject.view("ann"))) == case.startswith("namesake")


@pytest.mark.parametrize("case", ACCEPTED)
def test_code_that_only_resembles_a_mistake_is_accepted(case: str) -> None:
    assert Subject(HEAD + ACCEPTED[case], format=3).program.declaration.exposures == []
    subject = Subject(HEAD + ACCEPTED[case])
    assert deployable(subject.program) is subject.program
    assert subject.view("ann") is not None


def test_a_marked_override_replaces_anyone_only_in_the_class_of_the_hook() -> None:
    subject = Subject(HEAD + HOOK + CHILD + policy("ann") + "    more: str = field.visible(anyone, '')\n")
    assert subject.admitted("field") == {"field": "ann"}
    assert "more" in subject.view("bob")


def emitting(members: str, to: str, format: int = FORMAT) -> Subject:
    """A document whose message `tell` emits an event."""
    passes = "def logged(f):\n    @functools.wraps(f)\n    def inner(*args):\n        return f(*args)\n    return inner\n"
    tell = TELL.format("@on.message").replace("pass", f"ctx.emit(Rang(), to={to})")
    return Subject(HEAD + passes + SUB + members + tell, format)


def hearers(subject: Subject) -> list[str]:
    """Who gets the event of `tell`."""
    (event,) = subject.run("tell", "ann").emitted
    return [name for name in PEOPLE if event.admits is None or event.admits(Principal(name, "acme"))]


@pytest.mark.parametrize(
    ("parameters", "to", "reason"),
    [
        ("who: Principal, event: Rang", "self.may", "must be the viewer"),
        ("viewer, strict=True", "self.may", "must be the viewer"),
        ("who", "Row.is_owner", "as `self`"),
    ],
)
def test_a_policy_that_expects_other_arguments_gets_no_event(parameters: str, to: str, reason: str) -> None:
    outcome = emitting(RULE.format(parameters), to).run("tell", "ann")
    assert outcome.code is Code.FAILED
    assert reason in outcome.error
    assert hearers(emitting(RULE.format(parameters), to, format=3)) == []


def test_a_decorated_policy_gets_the_event() -> None:
    rule = policy("bob", decorator="@read.policy\n    @logged").replace("self, who", "self, event: Rang, who")
    assert hearers(emitting(rule, "self.may")) == ["bob"]
