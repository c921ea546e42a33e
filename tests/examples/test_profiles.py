"""Tests for the profiles example: a name change appears in every chat, and users can set only their own name."""

from __future__ import annotations

from typing import Any

import pytest

from cluster import Blob
from cluster.chaos import Actor, Chaos, Run, eventually, invariant, rule
from cluster.errors import PermissionDenied
from cluster.examples.profiles import Profile, Room
from cluster.pytest_plugin import RunChaos


class Owners(Chaos[Profile]):
    """Everybody would like to choose the name on a profile."""

    @rule
    async def rename(self, me: Actor) -> None:
        await me.rename(name=f"{me.who} {len(me.calls)}")

    @invariant
    def only_the_owner_has_chosen_the_name(self, profile: Profile) -> None:
        assert not profile.name or profile.name.startswith(f"{profile.owner} ")

    @eventually
    def the_last_name_stands(self, profile: Profile, run: Run) -> None:
        names = [call.parameters["name"] for call in run.calls("rename") if call.applied]
        assert profile.name == (names[-1] if names else "")


class Talkers(Chaos[Room]):
    @rule
    async def say(self, me: Actor) -> None:
        await me.say(text=str(len(me.calls)))

    @invariant
    def members_are_those_who_have_spoken(self, room: Room) -> None:
        assert room.members == list(dict.fromkeys(line.partition(":")[0] for line in room.lines))

    @eventually
    def what_was_said_is_there_once(self, room: Room, run: Run) -> None:
        for call in run.calls("say"):
            assert room.lines.count(f"{call.who}: {call.parameters['text']}") == call.applied, call


@pytest.mark.slow
@pytest.mark.parametrize("test", [Owners, Talkers])
def test_names_and_lines_belong_to_their_senders(chaos: RunChaos, test: type[Chaos[Any]]) -> None:
    chaos(test)


def test_viewers_see_a_name_change() -> None:
    room = Room.simulate(by="ann@acme")
    screen = room.visitor("bob@acme").watch()
    room.visitor("ann@acme").say(text="hello")
    assert screen.view["names"] == {}
    profile = room.beside(Profile, key="ann@acme", by="ann@acme")
    profile.visitor("ann@acme").rename(name="Ann")
    assert screen.view["names"] == {"ann@acme": "Ann"}
    with pytest.raises(PermissionDenied):
        profile.visitor("bob@acme").rename(name="Bob")


def test_a_profile_created_by_another_user_is_ignored() -> None:
    room = Room.simulate(by="ann@acme")
    room.visitor("ann@acme").say(text="hello")
    forged = room.beside(Profile, key="ann@acme", by="eve@acme")
    forged.visitor("eve@acme").rename(name="a thief")
    assert room.visitor("bob@acme").view()["names"] == {}


def test_pages_find_names_and_pictures() -> None:
    profile = Profile.simulate(by="ann@acme", key="ann@acme")
    ann = profile.visitor("ann@acme")
    ann.rename(name="Ann")
    ann.show(picture=Blob(b"pixels", "image/png"))
    [row] = profile.find("People.listed", by="bob@acme").rows
    assert (row["document"], row["value"]["name"]) == ("ann@acme", "Ann")
    assert row["value"]["picture"]["hash"] == Blob(b"pixels", "image/png").hash
