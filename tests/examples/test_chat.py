"""Tests for the chat example: members see messages, and others see only the title and the number of members."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from cluster.chaos import Actor, Chaos, Run, eventually, rule, shown
from cluster.examples.chat import Room
from cluster.ids import Principal
from cluster.pytest_plugin import RunChaos


class Tea(Chaos[Room]):
    """Ann owns the room, and now and then sends somebody away."""

    actors = ("ann@test", "bob@test", "eve@test")
    create = {"title": "tea", "members": ["bob@test"]}  # noqa: RUF012 - as an author writes it

    @rule(weight=9)
    async def say(self, me: Actor) -> None:
        await me.say(text=f"{me.who} {len(me.calls)}")

    @rule
    async def invite(self, me: Actor) -> None:
        await me.invite(who=me.random.choice(self.actors))

    @rule
    async def expel(self, me: Actor) -> None:
        await me.expel(who=me.random.choice(self.actors[1:]))

    @shown
    def only_members_see_messages(self, me: Actor, view) -> None:
        assert view.keys() == {"title", "owner", "people"} or me.who in view["members"]

    @eventually
    def what_was_said_is_there_once(self, room: Room, run: Run) -> None:
        said = [message.text for message in room.messages]
        for call in run.calls("say"):
            assert said.count(call.parameters["text"]) == call.applied, call


@pytest.mark.extended
def test_a_room_loses_no_message_and_shows_none_to_outsiders(chaos: RunChaos) -> None:
    chaos(Tea)


def said(view: dict[str, object]) -> list[str]:
    messages = view["messages"]
    assert isinstance(messages, dict)
    return [message["text"] for message in messages.values()]


def test_an_outsider_gets_no_patch_for_a_message(deploy: Callable[..., Any]) -> None:
    """A hidden change sends nothing: neither text, nor length, nor row names."""
    room = deploy("chat", title="lobby")
    outsider = room.instance.projection(Principal("mallory", "acme"))
    outcome = room.run("say", "alice", text="secret")
    assert outsider.advance([outcome.changes]) == b"[]"


def test_only_members_speak_and_invite_and_only_the_owner_expels(deploy: Callable[..., Any]) -> None:
    room = deploy("chat", title="lobby", members=["bob@acme"])
    assert room.refusal("say", "mallory", text="hi") == "NotAMember"
    assert room.refusal("expel", "bob", who="alice@acme") == "NotTheOwner"
    assert room.refusal("invite", "mallory", who="mallory@acme") == "NotAMember"


@pytest.mark.slow
def test_the_oldest_messages_are_removed(deploy: Callable[..., Any]) -> None:
    room = deploy("chat", title="lobby")
    for number in range(1_003):
        room.answer("say", "alice", text=str(number))
    texts = said(room.view("alice"))
    assert (len(texts), texts[0], texts[-1]) == (1_000, "3", "1002")


def test_each_viewer_of_a_room_has_its_own_visibility_class(deploy: Callable[..., Any]) -> None:
    room = deploy("chat", title="lobby")
    assert room.instance.visibility_class(Principal("alice", "acme")) != room.instance.visibility_class(
        Principal("bob", "acme")
    )
    counter = deploy("counter")
    assert counter.instance.visibility_class(Principal("alice", "acme")) == counter.instance.visibility_class(
        Principal("bob", "acme")
    )
