"""Tests that leaders report documents that message each other without end, and no other traffic."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind
from cluster.shard.model import message_chains
from cluster.shard.model.message_chains import REPORTED_MS, MessageChains
from tests.node.core.clients.purses import Purses
from tests.seeds import thinned

pytestmark = pytest.mark.slow

LOOP_HOPS = 40
SOURCE = """
from datetime import timedelta
from cluster import Command, Document, Maybe, anyone, field, on

class Relay(Document):
    gate = anyone
    runs: int = field.public(0)
    stopped: bool = field.public(False)
    backlog: int = field.public(0)

    @on.message
    def circle(self, ctx: Command, ring: list[str]) -> None:
        self.runs += 1
        if not self.stopped:
            ctx.send(Relay.circle, ring[0], [*ring[1:], ring[0]])
            ctx.send(Relay.route, "log", [])

    @on.message
    def stop(self, ctx: Command) -> None:
        self.stopped = True

    @on.message
    def route(self, ctx: Command, path: list[str]) -> None:
        self.runs += 1
        if path:
            ctx.send(Relay.route, path[0], list(path[1:]))

    @on.message
    def tick(self, ctx: Command) -> None:
        ctx.every(timedelta(seconds=1), self.tock)

    @on.alarm
    def tock(self, ctx: Command) -> None:
        ctx.send(Relay.route, "b", ["a", "b", "a"])

    @on.message
    def enqueue(self, ctx: Command, count: int) -> None:
        if not self.backlog:
            ctx.send(Relay.route, "b", [], then=self.acknowledged)
        self.backlog += count

    @on.answer
    def acknowledged(self, ctx: Command, done: Maybe[None]) -> None:
        self.runs += 1
        self.backlog -= 1
        if self.backlog:
            ctx.send(Relay.route, "b", [], then=self.acknowledged)
"""


class Relays(Purses):
    """A simulated cluster whose documents forward messages."""

    def __init__(self, keys: str) -> None:
        super().__init__(*keys, "log", bundle=from_source(SOURCE).encode())

    def looping(self) -> set[str]:
        return {each.document[1] for node in self.world.nodes.values() for each in node.core.context.chains.looping()}

    def runs(self, key: str) -> int:
        return self.ask(Kind.READ, key)["runs"]


@pytest.fixture(autouse=True)
def short_loops(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(message_chains, "LOOP_HOPS", LOOP_HOPS)


@pytest.mark.parametrize("ring", thinned(["a", "ab", "abcdef"], 2))
def test_a_message_cycle_is_reported_until_it_ends(ring: str) -> None:
    relays = Relays(ring)
    if len(ring) > 2:
        assert len({relays.leader(key).name for key in ring}) > 1, "the ring must cross nodes"
    relays.ask(Kind.SEND, "a", "circle", ring=list(ring))
    relays.world.run_until(lambda: relays.looping() == set(ring))
    relays.ask(Kind.SEND, "a", "stop")
    relays.world.run(REPORTED_MS / 2)
    assert relays.looping() == set(ring), "a document that only receives messages from the ring is not in it"
    relays.world.run(REPORTED_MS)
    assert not relays.looping()


def test_a_loop_through_result_handlers_is_reported() -> None:
    relays = Relays("ab")
    relays.ask(Kind.SEND, "a", "enqueue", count=1_000_000)
    relays.world.run_until(lambda: relays.looping() == {"a"})


def test_a_loop_is_reported_by_a_new_leader() -> None:
    relays = Relays("ab")
    relays.ask(Kind.SEND, "a", "circle", ring=["a", "b"])
    relays.crash(relays.leader("a"))
    relays.world.run_until(lambda: "a" in {each.document[1] for each in relays.leader("a").core.context.chains.looping()})


def test_exchanges_that_clients_and_alarms_cause_are_not_reported() -> None:
    relays = Relays("ab")
    relays.ask(Kind.SEND, "a", "tick")
    for _ in range(LOOP_HOPS):
        relays.ask(Kind.SEND, "a", "route", path=["b", "a", "b", "a"])
    relays.world.run(REPORTED_MS / 2)
    assert relays.runs("b") > 2 * LOOP_HOPS
    assert not relays.looping()


@pytest.mark.extended
@pytest.mark.parametrize("discounts", [True, False])
def test_a_backlog_that_clients_keep_filling_is_not_reported(discounts: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without discounts it is reported, which shows that the messages form one chain."""
    if not discounts:
        monkeypatch.setattr(MessageChains, "_discount_hops", lambda chains, name, hops: hops)
    relays = Relays("ab")
    relays.ask(Kind.SEND, "a", "enqueue", count=1_000_000)
    while relays.runs("a") < 2 * LOOP_HOPS:
        relays.ask(Kind.SEND, "a", "enqueue", count=1)
    assert relays.looping() == (set() if discounts else {"a"})


def test_nothing_is_counted_while_documents_send_no_messages() -> None:
    relays = Relays("a")
    relays.ask(Kind.SEND, "a", "route", path=[])
    assert not any(node.core.context.chains.active for node in relays.world.nodes.values())
