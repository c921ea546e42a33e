"""An export must not outlive the link that received it, or reach people through code that is newer than its own."""

from __future__ import annotations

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
