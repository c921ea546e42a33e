"""Tests the analysis that finds the links on which a class's gate, policies and exports depend."""

from __future__ import annotations

import pytest

from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import LinkUses, Settings

SOURCE = """
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, link, measure, on, read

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

class Rule(Record):
    def admits(self, ticket, who):
        return is_staff(ticket, who)

class Ticket(Document, space="tickets"):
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


def uses(members: str, after: str = "") -> LinkUses:
    body = "".join(f"    {line}\n" for line in members.splitlines())
    return BundleLoader(Settings()).load(bundle.from_source(SOURCE + body + after, entry="document:Ticket").encode()).link_uses


@pytest.mark.parametrize(
    "members",
    [
        gate("who in self.staff.get([])"),
        gate("is_staff(self, who)"),
        gate("any(check(self, who) for check in CHECKS)"),
        gate("self.rule.admits(self, who)"),
        gate("who in self.agents()") + "def agents(self):\n    return self.staff.get([])",
        gate("who in self.agents") + "@property\ndef agents(self):\n    return self.staff.get([])",
        POLICY + "note: str = field.visible(agents, '')",
        POLICY + "@on.message(allow=agents)\ndef close(self, ctx: Command) -> None:\n    pass",
        OPEN + "@read.view\ndef mine(self, who: Principal) -> bool:\n    return is_staff(self, who)",
        OPEN + "@read.http('/mine')\ndef mine(self, who: Principal) -> bool:\n    return is_staff(self, who)",
        OPEN + "@on.delete\ndef remove(self, ctx: Command) -> bool:\n    return is_staff(self, ctx.sender)",
    ],
)
def test_a_link_that_decides_on_access_is_found_and_no_other(members: str) -> None:
    assert uses(members) == LinkUses(access=STAFF)


def test_a_link_that_selects_the_source_of_another_one_is_found_too() -> None:
    members = "parent = link(Org.name, key=lambda self: str(self.staff.get([])))\n" + gate("self.parent.present")
    assert uses(members).access == STAFF | NAME


def test_links_that_only_handlers_and_shared_views_read_need_no_confirmation() -> None:
    handler = "@on.message\ndef count(self, ctx: Command) -> int:\n    return len(self.staff.get([]))"
    assert uses(gate("who.authority == 'acme'") + handler) == LinkUses()


def test_exports_are_distinguished_by_their_recipients() -> None:
    aggregate = "class Lines(Aggregate, source=Ticket.line):\n    gate = anyone\n    count = measure.count()\n"
    assert uses(OPEN + "@read.export\n" + EXPORT) == LinkUses(exported=STAFF)
    assert uses(OPEN + "@read.export\n" + EXPORT, aggregate) == LinkUses(exported=STAFF, counted=STAFF)
    assert uses(POLICY + "@read.export(to=agents)\ndef line(self) -> int:\n    return 0").export_policies == STAFF
