"""Tests for the in-memory state on both sides of a link. tests/node/core/clients/test_links.py covers whole clusters."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from cluster.documents.handlers.links import Update
from cluster.documents.runtime import NO_LINK_USES
from cluster.foundation.session.operations import Delta, Kind
from cluster.ids import DocumentId, Principal
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.link_freshness import AccessChecks
from cluster.shard.model.read_observer import NO_OBSERVER
from cluster.shard.persistence.damage import Damage
from cluster.shard.persistence.slice_budget import SliceBudget
from cluster.shard.proposals import links as proposals
from cluster.shard.proposals.links import HOPS_AT_ONCE, LATER_MS, OPENED_AT_ONCE, PAUSE_MS, Links, pause_after
from tests.documents.handlers.linked import SOURCE, Linked
from tests.shard.proposals.documents import unfiltered
from tests.shard.unready import FakeCache


class Memory(FakeCache, dict[tuple[str, str], Any]):
    """A cache of documents of one space."""

    recovered = ()

    def make_task(self) -> Links:
        return Links(self, Damage(), AccessChecks(), NO_OBSERVER, unfiltered)

    def living(self) -> list[Any]:
        return list(self.values())

    def peek(self, space: str, key: str) -> Any:
        return self.get((space, key))

    peek_metadata = peek

    find = peek

    def begin_slice(self) -> SliceBudget:
        return SliceBudget(lambda: 0)

    def owns(self, space: str, key: str) -> bool:
        return True

    def with_link_handlers(self, after: bytes, limit: int) -> list[bytes]:
        return []

    def read(self, live: Any) -> None:
        """It never needs newer code."""

    def add(self, key: str, *sources: str) -> Any:
        links = SimpleNamespace(wanted=dict.fromkeys(sources), lacks=lambda payload: True, wakes=False)
        links.uses, links.has_value = NO_LINK_USES, lambda source: False
        instance = SimpleNamespace(links=links)
        live = SimpleNamespace(
            id=DocumentId("room", key), epoch=1, upgraded_index=0, frozen="", code_hash=b"", program=None, instance=instance
        )
        self["room", key] = live
        return live


def followed(links: Links) -> int:
    """How many sources are followed, by what the pump was told."""
    kinds = [operation.kind for operation in links.operations]
    return kinds.count(Kind.WATCH) - kinds.count(Kind.UNWATCH)


def test_a_document_that_freezes_with_two_updates_in_flight_stops_following_its_sources() -> None:
    memory: Any = Memory()
    links = memory.make_task()
    room = memory.add("a", ".card/b", ".card/c")
    links.on_change(room)
    assert links.take(0.0) == []
    updates = [msgspec.json.encode(Update(source, 1, 1, present=True)) for source in room.instance.links.wanted]
    links.on_responses([Delta(number, 0, -1, 1, 1, True, body) for number, body in enumerate(updates, 1)], 0.0)
    commands = links.take(0.0)
    assert [command.payload for command in commands] == updates
    room.frozen = "poison"
    links.on_concluded(commands, [], ReadyBuilder())
    assert followed(links) == 0


def test_evicted_documents_are_forgotten_while_others_are_loaded() -> None:
    memory: Any = Memory()
    links = memory.make_task()
    for number in range(1_000):
        links.on_change(memory.add(str(number), ".card/never-changes"))
        links.take(0.0)
        memory.pop(("room", str(number - 10)), None)
    assert len(memory) <= followed(links) <= 3 * len(memory)


def test_an_update_that_went_around_a_cycle_waits_even_if_an_earlier_one_is_applied_meanwhile() -> None:
    memory: Any = Memory()
    links = memory.make_task()
    links.on_change(memory.add("a", ".card/b"))
    links.take(0.0)
    for index, hops in ((1, 0), (2, HOPS_AT_ONCE + 1)):
        body = msgspec.json.encode(Update(".card/b", 1, index, hops, present=True))
        links.on_responses([Delta(1, 0, -1, 1, index, True, body)], 0.0)
        if not hops:
            first = links.take(0.0)
    links.on_concluded(first, [], ReadyBuilder())
    assert links.take(PAUSE_MS - 1) == []
    assert len(links.take(PAUSE_MS)) == 1


def test_a_newer_update_does_not_restart_the_backoff() -> None:
    """Otherwise a source that sends more often than the backoff lasts would never be heard."""
    memory: Any = Memory()
    links = memory.make_task()
    links.on_change(memory.add("a", ".card/b"))
    links.take(0.0)
    for index, now_ms in enumerate((0.0, PAUSE_MS - 1), 1):
        body = msgspec.json.encode(Update(".card/b", 1, index, HOPS_AT_ONCE + 1, present=True))
        links.on_responses([Delta(1, 0, -1, 1, index, True, body)], now_ms)
        assert links.take(now_ms) == []
    assert [command.payload for command in links.take(PAUSE_MS)] == [body]


def test_a_source_that_is_followed_again_waits_for_the_update_in_flight() -> None:
    """The value returns to the one that the document still has, which the update in flight is about to overwrite."""
    memory: Any = Memory()
    links = memory.make_task()
    room = memory.add("a", ".card/b")
    older, newer = (msgspec.json.encode(Update(".card/b", 1, index, present=True)) for index in (2, 3))
    links.on_change(room)
    links.take(0.0)
    links.on_responses([Delta(1, 0, -1, 1, 2, True, older)], 0.0)
    on_its_way = links.take(0.0)
    room.upgraded_index = 5  # by the entry before
    links.on_change(room)
    links.take(0.0)
    room.instance.links.lacks = lambda payload: payload == older
    links.on_responses([Delta(2, 0, -1, 1, 3, True, newer)], 0.0)
    assert links.take(0.0) == []
    room.instance.links.lacks = lambda payload: payload == newer
    links.on_concluded(on_its_way, [], ReadyBuilder())
    assert [command.payload for command in links.take(0.0)] == [newer]


def test_documents_that_take_turns_do_not_keep_their_leader_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    """With one link each, a turn fills exactly the room that it has made."""
    monkeypatch.setattr(proposals, "FOLLOWS_MAX", 2 * OPENED_AT_ONCE)
    memory: Any = Memory()
    links = memory.make_task()
    links.take(0.0)
    for number in range(2 * OPENED_AT_ONCE + 1):
        links.on_change(memory.add(str(number), ".card/b"))
    links.take(0.0)
    for now_ms in (0.0, LATER_MS, 2 * LATER_MS):
        links.take(now_ms)
        assert followed(links) == 2 * OPENED_AT_ONCE
        assert links.deadline_ms == now_ms + LATER_MS


@pytest.mark.parametrize("documents", range(2, 8))
def test_every_link_gets_a_turn(documents: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The search for a watch to close must reach every document, whatever their number."""
    monkeypatch.setattr(proposals, "FOLLOWS_MAX", 1)
    monkeypatch.setattr(proposals, "OPENED_AT_ONCE", 1)
    memory: Any = Memory()
    links, sources = memory.make_task(), {str(number) for number in range(documents)}
    for key in sorted(sources):
        links.on_change(memory.add(key, f".card/{key}"))
    for turn in range(documents**2):
        links.take(turn * LATER_MS)
    assert {each.key for each in links.operations if each.kind == Kind.WATCH} == sources


def test_a_turn_lasts_until_the_pause_of_an_update_is_over(monkeypatch: pytest.MonkeyPatch) -> None:
    """The pause would begin again with each turn, and the update would never come."""
    monkeypatch.setattr(proposals, "FOLLOWS_MAX", 1)
    memory: Any = Memory()
    links, hops = memory.make_task(), HOPS_AT_ONCE + 8
    links.on_change(memory.add("a", ".card/b"))
    links.take(0.0)
    update = msgspec.json.encode(Update(".card/b", 1, 1, hops, present=True))
    links.on_responses([Delta(1, 0, -1, 1, 1, True, update)], 0.0)
    links.on_change(memory.add("next", ".card/c"))
    assert links.take(LATER_MS) == []
    commands = links.take(pause_after(hops))
    assert [command.payload for command in commands] == [update]
    links.on_concluded(commands, [], ReadyBuilder())
    links.take(pause_after(hops) + LATER_MS)
    assert (links.operations[-1].kind, links.operations[-1].key) == (Kind.WATCH, "c")


def test_no_turn_ends_more_follows_than_it_may_begin(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proposals, "FOLLOWS_MAX", 4 * OPENED_AT_ONCE)
    memory: Any = Memory()
    links = memory.make_task()
    for number in range(5 * OPENED_AT_ONCE):
        links.on_change(memory.add(str(number), ".card/b"))
    for _ in range(4):
        links.take(0.0)
    memory.clear()
    links.operations.clear()
    links.take(LATER_MS)
    ended = [operation for operation in links.operations if operation.kind == Kind.UNWATCH]
    assert 0 < len(ended) <= 3 * OPENED_AT_ONCE


def test_a_document_that_links_to_nothing_takes_no_memory() -> None:
    memory: Any = Memory()
    links = memory.make_task()
    room = memory.add("a", ".card/b")
    links.on_change(room)
    room.instance.links.wanted = {}
    links.on_change(room)
    links.take(0.0)
    assert not links._targets
    assert not links.urgent


def test_a_source_is_followed_again_if_its_value_was_dropped_while_the_link_was_briefly_gone() -> None:
    """Another source's update clears the value, while the leader sees the same links as before."""
    memory: Any = Memory()
    links, room, live = memory.make_task(), Linked("Room", source=SOURCE.replace("next = link", "# ")), memory.add("a")
    room.create()
    live.instance = room.instance
    room.answer("sit", host="", members=["ann", "bob"])
    links.on_change(live)
    links.take(0.0)

    def arrives(key: str) -> list[Any]:
        number = next(each.id for each in links.operations if each.key == key)
        links.on_responses(
            [Delta(number, 0, -1, 1, 1, True, msgspec.json.encode(Update(f"people.card/{key}", 1, 1, 0, True)))], 0.0
        )
        return links.take(0.0)

    for key in ("ann", "bob"):
        (command,) = arrives(key)
        if key == "bob":
            room.answer("sit", host="", members=["bob"])
        room.fire(command.channel, command.payload, Principal("system:link", "moot"))
        room.answer("sit", host="", members=["ann", "bob"])
        links.on_concluded([command], [], ReadyBuilder())
        links.on_change(live)
    links.take(0.0)
    watches = [each for each in links.operations if each.key == "ann" and each.kind == Kind.WATCH]
    assert room.instance.links.received("people.card/ann") is not None or len(watches) == 2
