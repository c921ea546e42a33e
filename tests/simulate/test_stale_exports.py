"""Tests that an export never outlives the link that received it, and is never exposed through newer code."""

from __future__ import annotations

from datetime import timedelta

import pytest

from cluster.simulate import assert_hidden
from tests.simulate.conftest import Define

HEAD = "from moot import Aggregate, Command, Document, Principal, Record, anyone, field, link, measure, on, read\n"
PAGES = """
class Team(Document, space="teams"):
    gate = anyone
    people: list[Principal] = field.public()

    @on.message
    def staff(self, ctx: Command, people: list[Principal]) -> None:
        self.people = people

    @read.export
    def members(self) -> list[Principal]:
        return self.people


class Page(Document):
    gate = anyone
    shared_with: str = field.public("")
    team = link(Team.members, key=lambda self: self.shared_with)

    @read.policy
    def in_team(self, who: Principal) -> bool:
        return who in self.team.get([])

    text: str = field.visible(in_team, "")

    @on.message
    def share(self, ctx: Command, team: str) -> None:
        self.shared_with = team

    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.text = text
"""


def test_linking_again_does_not_admit_a_member_who_was_removed_meanwhile(define: Define) -> None:
    code = define(HEAD + PAGES)

    def share_twice(text: str) -> None:
        page = code.Page.simulate()
        ann, boss = page.visitor("ann@acme"), page.beside(code.Team, key="red").visitor("ann@acme")
        boss.staff(people=["ann@acme", "bob@acme"])
        ann.share(team="red")
        assert "text" in page.visitor("bob@acme").watch().view
        ann.share(team="")
        boss.staff(people=["ann@acme"])
        ann.write(text=text)
        ann.share(team="red")
        assert ann.view()["text"] == text

    assert_hidden(share_twice, secrets=["one", "another"], viewer="bob@acme")


SALARIES = """
class Salary(Document, space="salaries"):
    gate = anyone
    cents: int = field.private(123_456)

    @read.policy
    def is_payroll(self, who: Principal) -> bool:
        return who.agent.startswith("document:payroll/")

    @read.export
    def amount(self) -> int:
        return self.cents


class Board(Document):
    gate = anyone
    whose: str = field.public("")
    seen: list[int] = field.public()
    pay = link(Salary.amount, key=lambda self: self.whose)

    @on.message
    def pick(self, ctx: Command, whose: str) -> None:
        self.whose = whose

    @on.link(pay)
    def note(self, ctx: Command) -> None:
        self.seen.append(self.pay.get(-1))
"""


@pytest.mark.parametrize(("export", "seen"), [("@read.export(to=is_payroll)", []), ("@read.export  # for all", [123_456])])
def test_a_new_link_waits_for_the_upgrade_of_a_dormant_source(define: Define, export: str, seen: list[int]) -> None:
    before, after = define(HEAD + SALARIES), define(HEAD + SALARIES.replace("@read.export", export))
    salary = before.Salary.simulate(key="ann")
    board = salary.beside(before.Board)
    salary.restart()
    salary.deploy(after.Salary)
    board.visitor("bob@acme").pick(whose="ann")
    assert board.visitor("bob@acme").view()["seen"] == seen


GIFTS = """
class Row(Record):
    name: str
    cents: int


class Gift(Document):
    gate = anyone
    donor: str = field.private("Ann")

    @read.export
    def row(self) -> Row:
        return Row(self.donor, 5)


class Gifts(Aggregate, source=Gift.row):
    gate = anyone
    total = measure.sum("cents")
"""
TOP = GIFTS + '    best = measure.top(3, by="cents")\n'
FOR_BOSS = "    @read.gate\n    def enter(self, who: Principal) -> bool:\n        return who == 'boss@acme'\n\n    total"
WITH_BANS = TOP.replace("    gate = anyone\n    total", FOR_BOSS.replace("== 'boss@acme'", "not in BANNED"))
WIDENED = {
    "top": (GIFTS, TOP),
    "group": (GIFTS, GIFTS + '    names = measure.group("name")\n'),
    "index": (GIFTS, GIFTS + '    names = measure.index("name")\n'),
    "search": (
        GIFTS + "    all = measure.index()\n",
        GIFTS + '    all = measure.index(words="name")\n',
    ),
    "gate": (TOP.replace("    gate = anyone\n    total", FOR_BOSS), TOP),
    "policy": (WITH_BANS + "BANNED = ['bob@acme']\n", WITH_BANS + "BANNED = []\n"),
    "feed": (GIFTS, GIFTS + "    feed = anyone\n"),
    "field": (TOP.replace("name: str\n    cents: int", 'name: str = field.private("")\n    cents: int = 0'), TOP),
    "aggregate": (TOP.replace("class Gifts", "class Audit"), TOP),
}
"""Code before and after a deployment that tells people more of the same export."""
WIDENED_INDEXES = {"index": "Gifts.names", "search": "Gifts.all"}
SAME_MEASURES, SAME_FEED = {"index", "search", "feed"}, {"top", "group", "index", "search"}
"""The deployments after which these queries reveal only what they did before."""
FAILING_HOOK = (
    "    @on.upgrade(since=1)\n    def fail(self, ctx: Command) -> None:\n        raise ValueError\n\n    @read.export"
)


def masked(source: str) -> str:
    return HEAD + source.replace("Row(self.donor", 'Row("anonymous"').replace("Gift(Document)", "Gift(Document, version=2)")


@pytest.mark.parametrize("widened", WIDENED)
def test_an_aggregate_that_exposes_more_omits_what_older_code_exported(define: Define, widened: str) -> None:
    before, after = WIDENED[widened]
    gift = define(HEAD + before).Gift.simulate()
    fed = [change.value for change in gift.feed("Gifts")] if widened in SAME_FEED else [None]
    gift.restart()
    gift.deploy(define(masked(after)).Gift)
    found = gift.aggregate("Gifts", by="bob@acme")
    assert (found.complete, found.documents, found.left_out) == ((False, 1, 0) if widened in SAME_MEASURES else (False, 0, 1))
    assert [change.value for change in gift.feed("Gifts")] == ([] if widened == "aggregate" else fed)
    if widened in WIDENED_INDEXES:
        page = gift.find(WIDENED_INDEXES[widened], by="bob@acme")
        assert (page.complete, page.rows, page.left_out) == (False, [], 1)

    gift.advance(timedelta(seconds=5))
    found = gift.aggregate("Gifts", by="bob@acme")
    assert (found.complete, found.documents, found.left_out, found.value["total"]) == (True, 1, 0, 5)
    assert [change.value for change in gift.feed("Gifts")] == [{"name": "anonymous", "cents": 5}]


def test_a_document_whose_upgrade_fails_stays_left_out(define: Define) -> None:
    gift = define(HEAD + GIFTS).Gift.simulate()
    gift.restart()
    gift.deploy(define(masked(TOP).replace("    @read.export", FAILING_HOOK)).Gift)
    gift.aggregate("Gifts", by="bob@acme")
    gift.advance(timedelta(seconds=5))
    found = gift.aggregate("Gifts", by="bob@acme")
    assert (found.complete, found.left_out, found.value["best"]) == (True, 1, [])
    assert "ValueError" in gift.own_errors[0]


def test_code_that_exposes_nothing_more_counts_dormant_documents_immediately(define: Define) -> None:
    gift = define(HEAD + TOP).Gift.simulate()
    gift.restart()
    gift.deploy(define(HEAD + TOP + "    gifts = measure.count()\n").Gift)
    found = gift.aggregate("Gifts", by="bob@acme")
    assert (found.complete, found.left_out, found.value["gifts"], len(found.value["best"])) == (False, 0, 1, 1)
