"""Tests the analysis that finds the links that each operation and export can read."""

from __future__ import annotations

from textwrap import indent
from types import FunctionType, SimpleNamespace

import msgspec
import pytest

from cluster.documents.declaration.reachability import Reachability
from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import (
    ADDED_CHANNEL,
    ADOPT_CHANNEL,
    CONNECT_CHANNEL,
    DELETE_CHANNEL,
    DELIVER_CHANNEL,
    HTTP_CHANNEL,
    NO_LINK_USES,
    LinkUses,
    Settings,
)
from cluster.errors import InvalidBundle
from cluster.foundation.session.claims import IDENTIFY_CHANNEL

SOURCE = """
from dataclasses import dataclass
from datetime import timedelta
from functools import cache, cached_property
from operator import attrgetter, attrgetter as getter
from typing import Callable

from moot import Aggregate, Command, Document, Event, Maybe, Principal, Record, Tally, anyone, field, link, measure, on, read

class Org(Document, space="orgs"):
    gate = anyone

    @read.export
    def staff(self) -> list[Principal]:
        return []

    @read.export
    def name(self) -> str:
        return ""

def is_staff(ticket, who):
    return who in ticket.staff.get([])

CHECKS = (is_staff,)
STAFF_OF = attrgetter("staff")

@dataclass(frozen=True)
class Holder:
    org: Callable

HOLDER = Holder(is_staff)

class Rang(Event):
    pass

class Rule(Record):
    def admits(self, ticket, who):
        return is_staff(ticket, who)

class Ticket(Document, space="tickets", guests=True):
    rule: Rule = field.private(Rule())
    staff = link(Org.staff, key=lambda self: "acme")
    org = link(Org.name, key=lambda self: "acme")

    @read.view
    def title(self) -> str:
        return self.org.get("")
"""
STAFF, NAME = frozenset({"orgs.staff"}), frozenset({"orgs.name"})
OPEN = "gate = anyone\n"
POLICY = OPEN + "@read.policy\ndef agents(self, who: Principal) -> bool:\n    return is_staff(self, who)\n"
EXPORT = "def line(self) -> int:\n    return len(self.staff.get([]))\n"


def gate(expression: str) -> str:
    return f"@read.gate\ndef enter(self, who: Principal) -> bool:\n    return {expression}\n"


def handler(decorator: str, body: str = "is_staff(self, ctx.sender)", name: str = "act", more: str = "") -> str:
    return f"@{decorator}\ndef {name}(self, ctx: Command{more}) -> None:\n    {body}\n"


def uses(members: str, after: str = "", entry: str = "Ticket") -> LinkUses:
    members += "\n" + handler("on.message", "pass", "other")
    body = "".join(f"    {line}\n" for line in members.splitlines())
    return (
        BundleLoader(Settings()).load(bundle.from_source(SOURCE + body + after, entry=f"document:{entry}").encode()).link_uses
    )


def dependents(found: LinkUses) -> dict[str, frozenset[str]]:
    """The operations that wait for any link, each with its links."""
    requests = {
        "message": ("act", {}),
        "other message": ("other", {}),
        "delivery": (DELIVER_CHANNEL, {"item": [1, 1, 1], "fence": [1, 1], "channel": "act"}),
        "increment": (ADDED_CHANNEL, {"tally": "likes", "by": {"al@acme": 1}}),
        "get": (HTTP_CHANNEL, {"method": "GET", "path": "/7"}),
        "post": (HTTP_CHANNEL, {"method": "POST", "path": "/7"}),
        "other get": (HTTP_CHANNEL, {"method": "GET", "path": "/other/7"}),
        "adoption": (ADOPT_CHANNEL, {}),
        "connect": (CONNECT_CHANNEL, {}),
        "deletion": (DELETE_CHANNEL, {}),
    }
    links = {name: found.of_request(channel, msgspec.json.encode(payload)) for name, (channel, payload) in requests.items()}
    links |= {"upload": found.gate, "read": found.view, "watch": found.watch, "answer": found.answer}
    assert found.access == frozenset().union(*links.values())
    return {name: each for name, each in links.items() if each}


@pytest.mark.parametrize(
    "members",
    [
        gate("who in self.staff.get([])"),
        gate("is_staff(self, who)"),
        gate("any(check(self, who) for check in CHECKS)"),
        gate("self.rule.admits(self, who)"),
        gate("who in self.agents()") + "def agents(self):\n    return self.staff.get([])",
        gate("self.count(who) > 0") + "def count(self, who):\n    return self.staff.get([]).count(who)",
        gate("who in self.agents") + "@property\ndef agents(self):\n    return self.staff.get([])",
        gate("who in self.agents") + "@cached_property\ndef agents(self):\n    return self.staff.get([])",
        gate("who in self.agents()") + "@cache\ndef agents(self):\n    return self.staff.get([])",
        gate("who in self") + "def __contains__(self, who):\n    return is_staff(self, who)",
        gate("self.has(who)")
        + "def has(self, who):\n  match self:\n    case Ticket(staff=found):\n      return who in found.value",
    ],
)
def test_everything_but_an_answer_waits_for_a_link_of_the_gate_and_for_no_other(members: str) -> None:
    found = dependents(uses(members))
    assert (len(found), set(found.values()), "answer" in found) == (13, {STAFF}, False)


@pytest.mark.parametrize(
    "expression", ["who in STAFF_OF(self).value", "getter('st' + 'aff')(self).present", "HOLDER.org(self, who)"]
)
def test_a_link_is_found_behind_a_computed_name_or_in_a_constant(expression: str) -> None:
    assert uses(gate(expression)).gate >= STAFF


FLOW = """async def run(self, ctx: Command) -> None:
    try:
        await ctx.sleep(timedelta(1))
    finally:
        is_staff(self, ctx.sender)
"""
MESSAGE = "message delivery"


@pytest.mark.parametrize(
    ("members", "waiting"),
    [
        (POLICY + "note: str = field.visible(agents, '')", "read watch"),
        (OPEN + "@read.view\ndef mine(self, who: Principal) -> bool:\n    return is_staff(self, who)", "read watch"),
        (POLICY + handler("on.message(allow=agents)", "pass"), MESSAGE),
        (POLICY + "likes: Tally = field.public(add=agents)", "increment"),
        (POLICY + handler("on.message", "ctx.emit(Rang(), to=self.agents)"), MESSAGE + " watch"),
        (OPEN + handler("on.message"), MESSAGE),
        (OPEN + handler("on.message", "ctx.start(self.run)") + FLOW, MESSAGE),
        (OPEN + handler("on.message", "ctx.cancel('id')") + FLOW, MESSAGE),
        (OPEN + "@read.http('/{id}')\ndef mine(self, who: Principal, id: int) -> bool:\n    return is_staff(self, who)", "get"),
        (POLICY + "@read.http('/7', allow=agents)\ndef mine(self) -> bool:\n    return True", "get"),
        (OPEN + handler("on.http('/7')"), "post"),
        (OPEN + handler("on.connect"), "connect"),
        (OPEN + handler("on.adopt", more=", guest: Principal"), "adoption"),
        (OPEN + handler("on.answer", more=", value: Maybe[int]"), "answer"),
        (OPEN + "@on.delete\ndef remove(self, ctx: Command) -> bool:\n    return is_staff(self, ctx.sender)", "deletion"),
    ],
)
def test_only_the_operations_that_can_read_a_link_wait_for_it(members: str, waiting: str) -> None:
    assert dependents(uses(members)) == dict.fromkeys(waiting.split(), STAFF)


def test_the_override_of_a_policy_counts_instead_of_the_base() -> None:
    base = (
        OPEN
        + "@read.policy\ndef agents(self, who: Principal) -> bool:\n    return False\nnote: str = field.visible(agents, '')"
    )
    override = "class Sub(Ticket):\n" + indent(POLICY.removeprefix(OPEN), "    ")
    assert uses(base, override, entry="Sub").view == STAFF


def test_a_link_that_selects_the_source_of_another_one_is_found_too() -> None:
    members = "parent = link(Org.name, key=lambda self: str(self.staff.get([])))\n" + gate("self.parent.present")
    assert uses(members).gate == STAFF | NAME


def test_a_malformed_request_waits_for_all_links_of_requests() -> None:
    assert uses(OPEN + handler("on.http('/7')")).of_request(HTTP_CHANNEL, b"[") == STAFF


@pytest.mark.parametrize(
    "members",
    [
        handler("on.alarm"),
        handler("on.disconnect"),
        "@read.http('/7')\ndef page(self) -> dict[str, int]:\n    return {'staff': 1, 'title': {'org': 2}.get('org', 0)}",
        handler("on.message", "print('staff')"),
    ],
)
def test_shared_views_strings_and_handlers_that_no_client_calls_need_no_confirmation(members: str) -> None:
    assert uses(OPEN + members) is NO_LINK_USES


def test_exports_are_distinguished_by_their_recipients() -> None:
    aggregate = "class Lines(Aggregate, source=Ticket.line):\n    gate = anyone\n    count = measure.count()\n"
    for after, counted in (("", frozenset()), (aggregate, STAFF)):
        found = uses(OPEN + "@read.export\n" + EXPORT, after)
        assert (found.access, found.exported, found.export_policies, found.counted) == (set(), STAFF, set(), counted)
    assert uses(POLICY + "@read.export(to=agents)\ndef line(self) -> int:\n    return 0").export_policies == STAFF


def with_stale_staff(members, after="", option="True"):
    source = SOURCE.replace('"acme")', f'"acme", stale_ok={option})', 1) + indent(members, "    ") + "\n" + after
    return BundleLoader().load(bundle.from_source(source, entry="document:Ticket").encode()).link_uses


def test_no_operation_waits_for_a_link_with_stale_ok_but_exports_report_it() -> None:
    found = with_stale_staff(gate("self.org.present") + handler("on.message") + "@read.export\n" + EXPORT)
    assert (found.access, found.exported) == (NAME, STAFF)


@pytest.mark.parametrize(
    "members",
    [
        gate("self.rule.admits(self, who)"),
        gate("who in STAFF_OF(self).value"),
        "parent = link(Org.name, key=lambda self: str(self.staff.get([])))\n" + gate("self.parent.present"),
        POLICY,
        POLICY + "note: str = field.visible(agents, '')",
        POLICY + handler("on.message(allow=agents)", "pass"),
        OPEN + "@on.delete\ndef remove(self, ctx: Command) -> bool:\n    return is_staff(self, ctx.sender)",
    ],
)
def test_code_that_decides_on_access_cannot_read_a_link_with_stale_ok(members: str) -> None:
    with pytest.raises(InvalidBundle, match="decides on access and can read staff"):
        with_stale_staff(members)


def test_an_identify_handler_decides_on_access() -> None:
    members, imported = OPEN + handler("on.identify", more=", user: 'Identity'"), "from moot import Identity"
    assert with_stale_staff(members, imported, option="False").of_request(IDENTIFY_CHANNEL, b"{}") == STAFF
    with pytest.raises(InvalidBundle, match="decides on access and can read staff"):
        with_stale_staff(members, imported)


def test_only_an_index_without_readers_may_depend_on_a_link_with_stale_ok() -> None:
    export = OPEN + "@read.export\ndef line(self) -> 'Line':\n    return Line(1, self.staff.get([]))"
    after = "class Line(Record):\n    size: int\n    readers: list[Principal]\n"
    after += "class Lines(Aggregate, source=Ticket.line):\n    gate = anyone\n    found = measure.index('size'{})\n"
    assert with_stale_staff(export, after.format("")).counted == STAFF
    with pytest.raises(InvalidBundle, match="line decides on access"):
        with_stale_staff(export, after.format(", of='readers'"))


def test_stale_ok_needs_a_bool() -> None:
    with pytest.raises(InvalidBundle, match="True or False"):
        with_stale_staff(OPEN, option="'no'")


def test_a_function_that_a_library_has_generated_without_a_module_is_not_the_authors() -> None:
    generated = FunctionType(compile("None", "<generated hash>", "eval"), {})
    holder = type("Holder", (), {"__hash__": generated})
    declaration = SimpleNamespace(cls=holder, flows={})
    assert Reachability(declaration).of([generated])[0] is generated
