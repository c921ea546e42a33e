"""Tests that code which asks for nothing gets the rules that protect its users."""

from datetime import timedelta

import pytest

from cluster.errors import InvalidBundle, PermissionDenied

HEAD = """
from datetime import timedelta
from moot import Command, Document, Maybe, OrderedSet, Presence, Principal, Record, anyone, field, on, read
"""
PAYROLL = """
class Payroll(Document):
    gate = anyone
    salaries: dict[str, int] = field.private()

    @read.view
    def mine(self, who: str = "") -> int:
        return self.salaries.get(who, 0)
"""
PAYOUT = """
class Payout(Document):
    banned: OrderedSet[Principal] = field.private()
    approved: bool = field.public(False)

    @read.gate
    def admits(self, who: Principal) -> bool:
        return who not in self.banned

    @on.message
    def submit(self, ctx: Command, approver: Principal) -> str:
        return ctx.ask(approver, "approve?", then=self.decided, within=timedelta(days=1))

    @on.message
    def ban(self, ctx: Command, who: Principal) -> None:
        self.banned.add(who)

    @on.answer
    def decided(self, ctx: Command, verdict: Maybe[bool]) -> None:
        self.approved = verdict.get(False)
"""
ROOM = """
class Status(Record):
    text: str

class Room(Document):
    gate = anyone

    @read.policy
    def is_member(self, who: Principal) -> bool:
        return who.agent == "ann"

    here: Presence[Status] = field.visible(is_member)
"""


def test_a_caller_cannot_choose_the_viewer(define):
    with pytest.raises(InvalidBundle, match=r"\bwho\b.*Principal"):
        define(HEAD + PAYROLL).Payroll.simulate()


def test_a_banned_user_loses_their_ask(define):
    payout = define(HEAD + PAYOUT).Payout.simulate()
    ann = payout.visitor("ann@acme")
    ask = ann.submit(approver="bob@acme")
    ann.ban(who="bob@acme")
    with pytest.raises(PermissionDenied):
        payout.visitor("bob@acme").answer(ask, True)
    assert ann.view() == {"approved": False}


def test_a_stranger_does_not_appear_in_the_presence_of_members(define):
    room = define(HEAD + ROOM).Room.simulate()
    screen = room.visitor("ann@acme").watch()
    screen.present({"text": "hello"})
    room.visitor("eve@acme").watch().present({"text": "pay here"})
    room.advance(timedelta(seconds=1))
    assert list(screen.view["here"].values()) == [{"text": "hello"}]
