"""Tests that only the viewers that may see a presence field appear in it."""

from __future__ import annotations

import random
from datetime import timedelta

import pytest

from cluster.simulate import load

SOURCE = """
from moot import Command, Document, OrderedSet, Presence, Principal, Record, anyone, field, on, read

class Cursor(Record):
    at: int

class Stage(Document):
    gate = anyone
    members: OrderedSet[Principal] = field.private()

    @read.policy
    def is_member(self, who: Principal) -> bool:
        return who in self.members

    awareness: Presence[Cursor] = field.visible(is_member)

    @on.message
    def toggle(self, ctx: Command) -> None:
        if ctx.sender in self.members:
            self.members.remove(ctx.sender)
        else:
            self.members.add(ctx.sender)
"""
PEOPLE = ("ann@acme", "ben@acme", "cy@acme")


@pytest.mark.slow
def test_presence_follows_the_policy_through_any_changes(tmp_path):
    (file := tmp_path / "stage.py").write_text(SOURCE)
    stage, source = load(file).simulate(by=PEOPLE[0]), random.Random(1)
    watches = {who: stage.visitor(who).watch() for who in PEOPLE}
    members, values = set(), {}
    for step in range(150):
        who, action = source.choice(PEOPLE), source.choice(("toggle", "toggle", "set", "set", "clear", "reopen"))
        if action == "toggle":
            stage.visitor(who).toggle()
            members ^= {who}
        elif action == "set":
            values[who] = {"at": step}
            watches[who].present(values[who])
        else:
            values.pop(who, None)
            if action == "clear":
                watches[who].present(None)
            else:
                watches[who].close()
                watches[who] = stage.visitor(who).watch()
        stage.advance(timedelta(seconds=1))  # a connection's updates are rate limited
        shown = {who: value for who, value in values.items() if who in members}
        for viewer, watch in watches.items():
            seen = {name.partition("#")[0]: value for name, value in watch.view["awareness"].items()}
            assert seen == (shown if viewer in members else {}), (step, who, action)
            if action == "set" and who not in members:
                assert not any(b'"at":%d}' % step in each for each in watch.received), "it was not shown even briefly"
