"""Tests that presence values are never logged and never outlive their connection, under crashes and partitions."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from cluster.foundation.session.operations import Delta, Kind
from tests.node.core.clients.calls import deployed
from tests.node.core.example_clients import Viewer
from tests.node.core.lobby import DEAF, lobbies, send, watch
from tests.node.core.storm import Storm
from tests.node.core.world import World
from tests.seeds import seeds

SEEDS = 3
STEPS = 400
WITH_CURSORS = DEAF.replace(
    "class Full(", "from cluster import Presence, Record\n\nclass Cursor(Record):\n    at: int\n\nclass Full("
).replace("    closed: bool", "    cursors: Presence[Cursor] = field.public()\n    closed: bool")


class Looker(Viewer):
    """Watches and moves a cursor; the number says who it is."""

    def __init__(self, world: World, number: int) -> None:
        super().__init__(world, "cursors", f"w{number}@acme")
        self.number = number
        self.shows = 0
        self.open = False

    def opened(self) -> None:
        assert self.client is not None
        epoch, index = self.at
        more: dict[str, Any] = {"space": self.space, "principal": self.principal, "epoch": epoch, "index": index}
        shown = msgspec.json.encode({"at": self.shows}).decode() if self.shows else ""
        self.watch = self.client.submit(Kind.WATCH, "one", shown, None, credit=1 << 20, **more)
        self.seen = 0

    def step(self) -> None:
        super().step()
        if self.client is not None and self.world.random.random() < 0.05:
            self.show()

    def show(self) -> None:
        assert self.client is not None
        self.shows += 1
        value = {"at": self.shows}
        self.client.submit(Kind.PRESENT, "one", "", value, space=self.space, principal=self.principal, credit=self.watch)


def cursors(viewer: Looker) -> dict[str, int]:
    shown = {} if viewer.view is None else viewer.view["cursors"]
    return {connection.partition("#")[0]: cursor["at"] for connection, cursor in shown.items()}


def looked(looker: Looker) -> Looker:
    """The same, having taken what came."""
    Viewer.step(looker)
    return looker


@pytest.mark.parametrize("seed", seeds(range(SEEDS)))
def test_after_random_faults_all_viewers_see_every_connected_viewers_last_cursor(seed: int) -> None:
    world = deployed(seed)
    lookers = [Looker(world, number) for number in range(4)]
    Storm(world).passes(lookers, STEPS)
    assert all(looker.shows for looker in lookers)

    def agreed() -> bool:
        wanted = {looker.principal: looker.shows for looker in lookers}
        views = [cursors(looked(looker)) for looker in lookers]
        return views == [wanted] * len(lookers)

    world.run_until(agreed)
    view = msgspec.json.decode(world.client("n2").insist(Kind.READ, "one", space="cursors").payload)
    assert view == {"body": ""}
    reply = world.client("n2").insist(Kind.READ, "one", space="cursors")
    assert (reply.epoch, reply.index) == (1, 1), "nothing but the creation was logged"

    lookers[0].leave()
    there = {looker.principal: looker.shows for looker in lookers[1:]}
    world.run_until(lambda: [cursors(looked(looker)) for looker in lookers[1:]] == [there] * 3)


def test_a_presence_only_delta_starts_and_ends_at_one_position() -> None:
    world = deployed(9)
    first, second = Looker(world, 0), Looker(world, 1)
    world.run_until(lambda: all(looked(looker).view is not None for looker in (first, second)))
    at = second.at
    first.show()
    world.run_until(lambda: bool(cursors(looked(second))))
    assert second.client is not None
    last = [event for event in second.client.order if isinstance(event, Delta)][-1]
    assert (last.from_epoch, last.from_index) == (last.epoch, last.index) == at


def test_presence_set_in_the_opening_frame_is_visible() -> None:
    world = deployed(9)
    first, second = Looker(world, 0), world.client("n2")
    more: dict[str, Any] = {"space": "cursors", "principal": "w1@acme"}
    opening = second.operation(Kind.WATCH, "one", "", None, **more)
    second.submit_all(opening, second.operation(Kind.PRESENT, "one", "", {"at": 7}, credit=opening.id, **more))
    world.run_until(lambda: looked(first).view is not None)
    world.run(100)
    assert cursors(looked(first)) == {"w1@acme": 7}


def test_presence_from_a_silent_gateway_disappears_and_returns_with_the_gateway() -> None:
    """Its node stands still with its connections open, so nothing but its silence tells the leader."""
    world = deployed(10)
    leader = world.leader("one", "cursors")
    still = next(node for node in world.nodes.values() if node is not leader)
    staying, away = Looker(world, 0), Looker(world, 1)
    staying.client, away.client = world.client(leader.name), world.client(still.name)
    staying.opened()
    away.opened()
    away.show()
    world.run_until(lambda: cursors(looked(staying)) == {away.principal: 1})
    world.run(3_000, without=still)
    assert cursors(looked(staying)) == {}
    world.run_until(lambda: cursors(looked(staying)) == {away.principal: 1})


def test_a_viewer_without_credit_loses_its_presence_when_the_gate_closes() -> None:
    """Otherwise a viewer could stay visible to others by granting no credit."""
    world, client = lobbies(WITH_CURSORS)
    watch(client, "alice")
    bob = world.client("n2")
    number = watch(bob, "bob", credit=1)
    send(client, "ban", agent="bob")
    shown = bob.call(Kind.PRESENT, "one", "", {"at": 777}, space="lobby", principal="bob@acme", credit=number)
    world.run(100)
    assert not any(b"777" in delta.body for delta in client.deltas)
    assert shown.failure is not None
