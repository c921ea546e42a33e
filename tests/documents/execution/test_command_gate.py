"""Tests for the principals besides the sender that a gate decides on: an adopted guest, and the recipient of an ask."""

import json

import pytest

from cluster.documents.runtime import ADOPT_CHANNEL, ANSWER_CHANNEL, Code, Invocation
from cluster.foundation.guests import guest_named
from cluster.ids import Principal

SOURCE = """
from datetime import timedelta
from moot import Command, Document, Maybe, Principal, field, on, read
class Room(Document, guests=True):
    member: str = field.private("")
    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent in ("alice", self.member)
    @read.policy
    def is_host(self, who: Principal) -> bool: ...
    @read.export(to=is_host)
    def guarded(self) -> int: ...
    @read.export
    def plain(self) -> int: ...
    @on.message
    def invite(self, ctx: Command, agent: str) -> str:
        self.member = agent
        return ctx.ask(Principal(agent, "acme"), 1, self.got, timedelta(days=1))
    @on.answer
    def got(self, ctx: Command, value: Maybe[int]) -> None: ...
    @on.adopt
    def adopt(self, ctx: Command, guest: Principal) -> None: ...
"""
BOB = Principal("bob", "acme")


@pytest.mark.parametrize(("guest", "code"), [("g1", Code.OK), ("g2", Code.DENIED)])
def test_an_adoption_passes_the_gate_if_its_guest_does(stage, guest, code):
    room = stage(SOURCE)
    room.answer("invite", agent=Principal.parse(guest_named("g1")).agent)
    payload = json.dumps({"guest": guest_named(guest)}, separators=(",", ":")).encode()
    assert room.instance.run(Invocation(ADOPT_CHANNEL, payload, BOB, 0, bytes(32), 3)).code is code


def test_the_recipient_of_an_ask_loses_it_when_the_gate_no_longer_admits_them(stage):
    room = stage(SOURCE)
    ask = room.answer("invite", agent="bob")
    room.answer("invite", agent="cy")
    assert room.fire(ANSWER_CHANNEL, json.dumps({"ask": ask, "value": 1}).encode(), BOB).code is Code.DENIED


def test_only_an_export_with_to_has_a_policy(stage):
    exports = stage(SOURCE).instance.exports
    assert [name for name in ("guarded", "plain", "unknown") if exports.has_policy(name)] == ["guarded"]
