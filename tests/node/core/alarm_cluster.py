"""A document type for tests of alarms and asks, and a simulated cluster in which it is deployed."""

from __future__ import annotations

import itertools
import textwrap
from typing import Any

import msgspec

from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Program, Settings
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import ShardId
from tests.node.core.tally import TallyLoader
from tests.node.core.world import Client, SimulatedNode, World, tallies

SOURCE = textwrap.dedent(
    '''
    from datetime import timedelta
    from cluster import Command, Document, Maybe, Principal, Refused, anyone, field, on

    class Unfit(Refused):
        """Not an answer that is taken."""

    class Clock(Document):
        gate = anyone
        rung: list[str] = field.public()
        times: list[int] = field.public()
        answers: list[str] = field.public()
        asked: list[str] = field.public()

        @on.message
        def arm(self, ctx: Command, name: str, after_ms: int, fails: bool = False) -> str:
            return ctx.after(timedelta(milliseconds=after_ms), self.ring, name, fails, id=name)

        @on.message
        def repeat(self, ctx: Command, name: str, every_ms: int) -> str:
            return ctx.every(timedelta(milliseconds=every_ms), self.ring, name, False, id=name)

        @on.message
        def disarm(self, ctx: Command, name: str) -> int:
            return ctx.cancel(name)

        @on.message
        def ask(self, ctx: Command, who: str, question: str, within_ms: int) -> str:
            id = ctx.ask(Principal(who, "acme"), question, self.told, timedelta(milliseconds=within_ms))
            self.asked.append(id)
            return id

        @on.alarm
        def ring(self, ctx: Command, name: str, fails: bool) -> None:
            self.rung.append(name)
            self.times.append(ctx.now.microsecond // 1000)
            if fails:
                raise ValueError(name)

        @on.answer
        def told(self, ctx: Command, value: Maybe[str]) -> int:
            if value.value == "unfit":
                raise Unfit()
            self.answers.append(f"{ctx.sender.agent}:{value.get('nothing')}")
            return len(self.answers)
    '''
)


NUMBERS = itertools.count(1_000)


class AnyLoader:
    """A loader for both the tally test document and ordinary document code."""

    def __init__(self, settings: Settings | None = None) -> None:
        self._tally, self._real = TallyLoader(), BundleLoader(settings)

    def load(self, code: bytes) -> Program:
        return self._tally.load(code) if code.startswith(b"tally") else self._real.load(code)


def authored(space: str, code: bytes | str, settings: Settings | None = None, **options: Any) -> tuple[World, Client]:
    """A cluster in which a space has an author's bundle or source, and a client at n1."""
    world, client = tallies(loader=lambda node: AnyLoader(settings), **options)
    client.deploy(space, bundle.from_source(code).encode() if isinstance(code, str) else code)
    return world, client


def clocks(source: str = SOURCE, **options: Any) -> tuple[World, Client]:
    """A cluster with the space `clock`, and other documents there if a test has some."""
    return authored("clock", source, **options)


def with_clock(**options: Any) -> tuple[World, Client]:
    """A cluster with the document clock/a."""
    world, client = clocks(**options)
    make(client, "a")
    return world, client


def make(client: Client, key: str) -> None:
    client.result(Kind.CREATE, key, space="clock")


def send(client: Client, key: str, channel: str, **parameters: object) -> Any:
    """Send a message that must succeed. Returns its result."""
    return client.result(Kind.SEND, key, channel, parameters, space="clock")


def answer(client: Client, key: str, ask: str, value: object, who: str, **more: object) -> Reply:
    """Answer an ask as `who`."""
    return client.insist(Kind.ANSWER, key, "", {"ask": ask, "value": value}, space="clock", principal=f"{who}@acme", **more)


def view(client: Client, key: str) -> dict[str, Any]:
    return client.result(Kind.READ, key, "", None, space="clock")


def leader_of(world: World, key: str) -> SimulatedNode:
    return world.leader(key, "clock")


class Worker:
    """A fake gateway of a worker, as one shard sees it."""

    def __init__(self, world: World, client: Client, who: str = "bob", space: str = "clock", key: str = "") -> None:
        self.world, self.client, self.who, self.space, self.key = world, client, who, space, key
        self.shard = client.node.core.routing.shard_of(space, "a")

    def order(self, **order: Any) -> int:
        payload = msgspec.json.encode(order)
        operation = Operation(next(NUMBERS), Kind.WORK, self.space, self.key, f"{self.who}@acme", payload=payload)
        operation.waits = int(bool(self.key) and "wait" in order)
        self.client.node.core.clients.streams.submit_to(self.client.number, ShardId(self.shard), operation, self.world.now_ms)
        return operation.id

    def reply(self, number: int) -> Reply:
        return self.client.reply_to(number)

    def take(self, count: int, lease_ms: int = 1_000, **order: Any) -> list[tuple[str, str, int]]:
        """(key, request, attempt) of what was handed out."""
        return [(work["key"], work["request"], work["attempt"]) for work in self.taken(count, lease_ms, **order)]

    def taken(self, count: int, lease_ms: int = 1_000, **order: Any) -> list[dict[str, Any]]:
        """What was handed out."""
        reply = self.reply(self.order(take=count, lease_ms=lease_ms, **order))
        while reply.failure is not None and reply.failure.retryable:
            self.world.run(20)
            reply = self.reply(self.order(take=count, lease_ms=lease_ms, **order))
        assert reply.failure is None, reply.failure
        work: list[dict[str, Any]] = msgspec.json.decode(reply.payload)["work"]
        return work
