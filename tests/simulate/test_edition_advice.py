"""Tests that code which follows the advice of an edition warning gets the behavior of release 0.5."""

from __future__ import annotations

import re
import sys
import warnings
from datetime import timedelta

import pytest

from cluster.errors import PermissionDenied, Unavailable
from cluster.simulate import load

HEAD = """from datetime import timedelta
from moot import Command, Document, Maybe, Principal, anyone, field, link, on, read
class Person(Document, space="people"):
    gate = anyone
    @read.export
    def name(self) -> str:
        return "Ann"
class Room(Document, guests=True):
    members: list[Principal] = field.public()
    text: str = field.public("")
    @read.gate
    def enter(self, who: Principal) -> bool:
        return who in self.members
    @on.construct
    def open(self, ctx: Command) -> None:
        self.members.append(ctx.sender)
"""
LINK = """    host = link(Person.name, key=lambda self: "document")
    @on.message
    def greet(self, ctx: Command) -> str:
        return self.host.get("?")
"""
LEAVE = """    @on.message
    def leave(self, ctx: Command) -> None:
        self.members.clear()
"""
ASK = """    @on.message
    def finish(self, ctx: Command) -> None:
        ctx.ask(ctx.sender, "Well?", then=self.rated, within=timedelta(1))
    @on.answer
    def rated(self, ctx: Command, text: Maybe[str]) -> None:
        self.text = text.get("")
"""
FLOW = """    @on.message
    def finish(self, ctx: Command) -> None:
        ctx.start(self.rate)
    async def rate(self, ctx: Command) -> None:
        text = await ctx.ask(ctx.sender, "Well?", str, within=timedelta(1))
        self.text = text.get("")
"""
ADOPT = """    @on.adopt
    def carry_over(self, ctx: Command, guest: Principal) -> None:
        self.members.append(ctx.sender)
"""


def simulated(file, source):
    """Return the class, a room that is not created yet, and the warnings."""
    file.write_text(source)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        cls = load(f"{file}:Room")
        room = cls.simulate(by=None)
    return cls, room, [str(each.message) for each in caught]


def greet_without_the_source(cls, room):
    host, user = room.beside(sys.modules[cls.__module__].Person), room.visitor("bob@acme")
    user.create()
    user.watch()
    room.part(host)
    room.advance(timedelta(seconds=10))
    assert user.greet() == "Ann"


def answer_after_leaving(cls, room):
    user = room.visitor("bob@acme")
    user.create()
    user.finish()
    [ask] = user.asks()
    user.leave()
    ask.answer("good")
    assert room.state["text"] == "good"


def adopt_the_only_member(cls, room):
    guest, user = room.guest("visitor"), room.visitor("bob@acme")
    guest.create()
    user.adopt_guest(guest)
    assert "bob@acme" in user.view()["members"]


@pytest.mark.parametrize(
    ("pin", "members", "use", "error"),
    [
        ('# moot: edition = "0.5"', LINK, greet_without_the_source, Unavailable),
        ("", LINK, greet_without_the_source, Unavailable),
        ("", ASK + LEAVE, answer_after_leaving, PermissionDenied),
        ("", FLOW + LEAVE, answer_after_leaving, PermissionDenied),
        ("", ADOPT, adopt_the_only_member, PermissionDenied),
    ],
    ids=["pinned link", "link", "ask", "flow", "adoption"],
)
def test_the_advice_restores_the_earlier_behavior(tmp_path, pin, members, use, error):
    cls, room, [advice] = simulated(tmp_path / "before.py", f"{pin}\n{HEAD}{members}")
    with pytest.raises(error):
        use(cls, room)

    [pin] = re.findall(r"`(# moot: .*?)`", advice)
    for option in re.findall(r"add `(\S+)` to it", advice):
        members = members.replace('"document")', f'"document", {option})')
    cls, room, remaining = simulated(tmp_path / "after.py", f"{pin}\n{HEAD}{members}")
    assert remaining == []
    use(cls, room)


UNAFFECTED = {
    "link in edition 0.6": f'# moot: edition = "0.6"\n{HEAD}{LINK}',
    "link of the gate": HEAD.replace("who in self.members", "self.host.present") + LINK,
    "link of a view": HEAD + LINK.replace("on.message", "read.view").replace(", ctx: Command", ""),
    "ask in edition 0.6": f'# moot: edition = "0.6"\n{HEAD}{ASK}',
    "ask without a gate": HEAD.replace("@read.gate", "gate = anyone") + ASK,
}


@pytest.mark.parametrize("case", UNAFFECTED)
def test_unaffected_code_gets_no_warning(tmp_path, case):
    assert simulated(tmp_path / "room.py", UNAFFECTED[case])[2] == []


def test_a_static_directory_that_needs_a_pin_is_named(tmp_path):
    (tmp_path / "rooms/static/lib/dist").mkdir(parents=True)
    for name in ("lib/dist/a.js", ".env"):
        (tmp_path / "rooms/static" / name).touch()
    _, _, [advice] = simulated(tmp_path / "rooms/__init__.py", HEAD)
    assert re.search(r'static/lib/dist is not deployed.*`edition = "0.5"`', advice)
