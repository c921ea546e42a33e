"""Tests that deployment follows calls to a role, and that the table of entry points is complete.

The privacy matrix has a case for each row of the table.
"""

import dataclasses
import inspect
import re
from textwrap import indent

import pytest

from cluster.documents.api import document
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.deploy.remote_policies.entry_points import ENTRY_POINTS, Unattended
from cluster.errors import InvalidBundle
from tests.documents.conftest import deployed

MODULE = """from datetime import timedelta
from moot import Aggregate, Command, Document, Event, Maybe, Principal, Record, anyone, field, measure, on, read

SOON = timedelta(seconds=1)

class Rang(Event):
    pass

class Card(Record):
    org: str = ""

    def is_agent(self, who: Principal) -> bool:
        return True

def require(who: Principal, ticket: "Base") -> bool:
    return ticket.is_agent(who)

class Organization(Document, space="orgs"):
    gate = anyone

    @read.policy(shared_with="tickets")
    def is_agent(self, who: Principal) -> bool:
        return True

class Base(Document):
    gate = anyone
    is_agent = read.policy_of(Organization.is_agent, key="org")
    org: str = field.public("")

    def check(self, who: Principal) -> bool:
        return self.is_agent(who)

class Ticket(Base, space="tickets"):
    notes: str = field.visible(Base.is_agent, "")

    def check(self, who: Principal) -> bool:
        return super().check(who)

    @property
    def is_staffed(self) -> bool:
        return self.check(Principal("al", "acme"))

    def append(self, text: str) -> None:
        self.notes += text

    @on.message
    def note(self, ctx: Command) -> None:
        self.append(str(self.check(ctx.sender)))

    async def review(self, ctx: Command) -> None:
        _ = self.check(ctx.sender)
        await ctx.sleep(SOON)

"""
ALARM = "@on.alarm\ndef ring(self, ctx: Command) -> None:\n"
FLOW = "async def remind(self, ctx: Command) -> None:\n"


def deploy(header, body):
    return deployed(MODULE + indent(header + indent(body, "    "), "    ") + "\n", "document:Ticket")


@pytest.mark.parametrize(
    ("header", "body", "path"),
    [
        (ALARM, "_ = self.check(ctx.sender)", "ring -> check -> check -> is_agent"),
        (ALARM, "self.append(str(self.is_staffed))", "ring -> is_staffed -> check -> check -> is_agent"),
        (ALARM, "_ = require(ctx.sender, self)", "ring -> require -> is_agent"),
        (ALARM, "_ = require(ticket=self, who=ctx.sender)", "ring -> require -> is_agent"),
        (ALARM, "_ = Base.check(self, ctx.sender)", "ring -> check -> is_agent"),
        (ALARM, "ctx.start(self.review)", "ring -> review -> check -> check -> is_agent"),
        (FLOW, "await ctx.sleep(SOON)\nawait self.review(ctx)", "remind -> review -> check -> check -> is_agent"),
        (
            FLOW,
            "await ctx.send(Ticket.note, 'a')\nif self.is_agent(ctx.sender):\n    await ctx.sleep(SOON)",
            "remind -> is_agent",
        ),
        (FLOW, "await ctx.sleep(SOON)\nself.notes = ''\nassert self.is_agent(ctx.sender)", "remind -> is_agent"),
        (FLOW, "while self.org:\n    await ctx.until(ctx.now)\n    assert self.is_agent(ctx.sender)", "remind -> is_agent"),
    ],
)
def test_the_finding_names_the_place_and_the_calls(header, body, path):
    with pytest.raises(InvalidBundle, match=rf"^document.py:{MODULE.count(chr(10)) + 1}: role: .*: {path}; check it [^\n]*$"):
        deploy(header, body)


@pytest.mark.parametrize(
    ("header", "body"),
    [
        (ALARM, "self.append(self.notes)"),
        (ALARM, "ctx.emit(Rang(), to=self.is_agent)"),
        (ALARM, "ctx.send(Ticket.note, 'other')"),
        (ALARM, "ctx.cancel(self.ring)"),
        (ALARM, "assert Card().is_agent(ctx.sender)"),
        (ALARM, "self.ring(ctx)"),
        (FLOW, "await self.review(ctx)"),
        (FLOW, "if self.org:\n    await ctx.sleep(SOON)\n_ = self.check(ctx.sender)"),
        (FLOW, "if self.org:\n    await ctx.sleep(SOON)\nelse:\n    _ = self.check(ctx.sender)"),
    ],
)
def test_code_that_needs_no_missing_verdict_is_accepted(header, body):
    assert deploy(header, body).declaration.remote_policies


def test_a_scope_cannot_name_a_role():
    members = """    @read.export
    def card(self) -> Card:
        return Card(self.org)

class Cards(Aggregate, source=Ticket.card):
    gate = anyone
    open = measure.count(scope="org", allow=Ticket.is_agent)
"""
    with pytest.raises(InvalidBundle, match=r"role: Cards.open: allow=Ticket.is_agent is itself another document's policy"):
        deployed(MODULE + members, "document:Ticket")


def test_every_decorator_is_classified():
    kinds = set(re.findall(r'(?:Mark\(|_marked\(\w+, )"([a-z-]+)"', inspect.getsource(document)))
    assert kinds == {entry.mark for entry in ENTRY_POINTS.values()} - {""}


def test_every_part_of_a_declaration_that_holds_code_is_classified():
    """A new part must either be read by a row without verdicts, or be named here because its code has them."""
    attended = {"channels", "construct", "missing", "delete", "adopt", "identify", "connect", "routes"}
    attended |= {"gate", "command_gate", "guarded", "sources", "class_policies", "presence"}
    subsets = {"counted", "indexed", "guarded_links"}
    declaration = deploy(ALARM, "pass").declaration
    read = set()

    class Recorder:
        def __getattr__(self, name):
            read.add(name)
            return getattr(declaration, name)

    for entry in ENTRY_POINTS.values():
        if isinstance(entry, Unattended):
            list(entry.functions(Recorder()))
    code = re.compile("Callable|Channel|Gate|Guarded|View|Export|Aggregate|Linked|Source|Routes|Presence|Flow|Hook")
    parts = {each.name for each in dataclasses.fields(Declaration) if code.search(each.type)}
    assert parts - read == attended | subsets
