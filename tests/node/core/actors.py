"""Clients for randomized fault tests. Each uses any running node and checks every response."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from cluster.foundation.session.operations import Consistency, Delta, Kind, Reply
from tests.node.core.tally import session_id
from tests.node.core.world import Client, World


class Actor:
    """A client stream to a random node. It switches nodes when that node goes down, and at random."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.client: Client | None = None

    def connected(self) -> Client | None:
        """The stream; a new one if needed. None while no node is up."""
        client = self.client
        if client is None or not client.node.up or client.number not in client.node.clients:
            up = [node.name for node in self.world.nodes.values() if node.up]
            if not up:
                return None
            self.client = client = self.world.client(self.world.random.choice(up))
            self.opened()
        return client

    def leave(self) -> None:
        """Change the node. Answers to open requests are lost."""
        if self.client is not None:
            self.client.node.driver.close_stream(self.client.number)
            self.client.node.clients.pop(self.client.number, None)
        self.client = None

    def opened(self) -> None:
        """Called for a new stream. The results of open requests are unknown."""

    def step(self) -> None:
        """Check what came, and send the next request if it is time."""


def go_on(world: World, actors: Sequence[Actor], steps: int) -> None:
    """Let the actors work for some steps."""
    for _ in range(steps):
        for actor in actors:
            actor.step()
        world.run(2)


def settle(world: World, actors: Sequence[Actor], done: Callable[[], bool], steps: int = 30_000) -> None:
    """Let the actors work until something is done."""
    for _ in range(steps):
        if done():
            return
        go_on(world, actors, 1)
    raise AssertionError("with everything healed, something still does not get through")


class Writer(Actor):
    """A client that pipelines numbers to one document over one session until all are acknowledged."""

    def __init__(self, world: World, key: str, number: int, messages: int) -> None:
        super().__init__(world)
        self.key, self.messages = key, messages
        self.base = 1000 * (number + 1)
        self.session = session_id(number)
        self.acked = 0
        self.at = (0, 0)
        self.waiting: dict[int, int] = {}

    def opened(self) -> None:
        self.waiting = {}

    @property
    def done(self) -> bool:
        return self.acked == self.messages

    def step(self) -> None:
        client = self.connected()
        if client is None:
            return
        for number, sequence in list(self.waiting.items()):
            for reply in client.replies.get(number, []):
                self.waiting.pop(number, None)
                if reply.failure is None and sequence == self.acked + 1:
                    assert (reply.epoch, reply.index) > self.at, "answers of one session rise"
                    self.at = (reply.epoch, reply.index)
                    self.acked = sequence
        chance = self.world.random.random()
        if not self.waiting and chance < 0.1:
            for sequence in range(self.acked + 1, min(self.acked + 3, self.messages) + 1):
                self.waiting[self.submit(sequence)] = sequence
        elif chance > 0.995:
            self.leave()

    def submit(self, sequence: int) -> int:
        assert self.client is not None
        more: dict[str, Any] = {"session": self.session, "sequence": sequence, "acked_through": self.acked}
        return self.client.submit(Kind.SEND, self.key, "add", {"amount": self.base + sequence}, **more)


def written_once(world: World, writers: Sequence[Writer], key: str) -> list[int]:
    """The numbers of a document. Those of each of its writers must be there once and in order."""
    numbers: list[int] = world.client("n1").result(Kind.READ, key)["numbers"]
    for writer in (writer for writer in writers if writer.key == key):
        own = [number - writer.base for number in numbers if writer.base < number < writer.base + 1000]
        assert own == list(range(1, writer.messages + 1)), "once and in order"
    return numbers


class Watcher(Actor):
    """A client that watches one document and rebuilds its numbers from the updates.

    After an interruption it resumes at its position.
    """

    def __init__(self, world: World, key: str) -> None:
        super().__init__(world)
        self.key = key
        self.numbers: list[int] = []
        self.at = (0, -1)
        self.watch = 0
        self.seen = 0

    def opened(self) -> None:
        assert self.client is not None
        epoch, index = self.at
        self.watch = self.client.submit(Kind.WATCH, self.key, "", None, epoch=epoch, index=index, credit=self.credit())
        self.seen = 0

    def credit(self) -> int:
        return self.world.random.choice([200, 1 << 20])

    def step(self) -> None:
        client = self.connected()
        if client is None:
            return
        while self.client is client and self.seen < len(client.order):
            event = client.order[self.seen]
            self.seen += 1
            if isinstance(event, Delta):
                self.take(event)
            elif event.failure is not None:
                self.refused(event)
        if self.client is client and self.world.random.random() < 0.002:
            self.leave()

    def take(self, delta: Delta) -> None:
        assert delta.watch == self.watch
        if delta.failure is not None:
            self.ended(delta)
            return
        now = (delta.epoch, delta.index)
        assert now >= self.at, "a position never goes back"
        if delta.reset:
            self.numbers = msgspec.json.decode(delta.body)["numbers"]
        else:
            assert (delta.from_epoch, delta.from_index) == self.at, "a patch starts where the last one ended"
            self.numbers += [operation["value"] for operation in msgspec.json.decode(delta.body)]
        self.at = now
        assert self.client is not None
        self.client.node.core.clients.streams.grant(self.client.number, self.watch, len(delta.body) + 32)

    def ended(self, delta: Delta) -> None:
        assert delta.failure is not None
        assert delta.failure.reason in ("DOCUMENT_DELETED", "LEADER_OUT_OF_REACH"), delta.failure
        self.leave()

    def refused(self, reply: Reply) -> None:
        assert reply.failure is not None
        assert reply.failure.retryable or reply.failure.reason in ("DOCUMENT_DELETED", "UNKNOWN_DOCUMENT"), reply.failure
        self.leave()


class ReaderOf(Actor):
    """A client that sends linearizable reads. Each result must contain every write acknowledged before the read began."""

    def __init__(self, world: World, key: str, writers: list[Writer]) -> None:
        super().__init__(world)
        self.key, self.writers = key, writers
        self.asked: tuple[int, list[int]] | None = None
        self.answered = 0

    def opened(self) -> None:
        self.asked = None

    def step(self) -> None:
        client = self.connected()
        if client is None:
            return
        if self.asked is not None:
            number, acked = self.asked
            for reply in client.replies.get(number, []):
                self.asked = None
                if reply.failure is None:
                    self.answered += 1
                    numbers = set(msgspec.json.decode(reply.payload)["numbers"])
                    for writer, through in zip(self.writers, acked, strict=True):
                        wanted = range(writer.base + 1, writer.base + through + 1)
                        assert numbers.issuperset(wanted), "a read misses what was acknowledged before it began"
        elif self.world.random.random() < 0.05:
            self.asked = (client.submit(Kind.READ, self.key), [writer.acked for writer in self.writers])
        elif self.world.random.random() < 0.01:
            self.leave()


class Recreator(Actor):
    """A client that repeatedly creates, changes and deletes one document.

    It retries each idempotency key at random nodes until it gets a response, so every epoch has exactly these three commands.
    """

    def __init__(self, world: World, key: str, number: int, rounds: int) -> None:
        super().__init__(world)
        self.key, self.rounds = key, rounds
        self.key_base = 10_000 * (number + 1)
        self.place = 0
        self.asked = 0

    def opened(self) -> None:
        self.asked = 0

    @property
    def done(self) -> bool:
        return self.place == 3 * self.rounds

    def step(self) -> None:
        client = self.connected()
        if client is None or self.done:
            return
        if self.asked:
            for reply in client.replies.get(self.asked, []):
                self.asked = 0
                if reply.failure is None:
                    assert (reply.epoch, reply.index) == (self.place // 3 + 1, self.place % 3 + 1), "exactly once"
                    self.place += 1
                else:
                    assert reply.failure.retryable, reply.failure
                if self.world.random.random() < 0.5:
                    self.leave()
        elif self.world.random.random() < 0.1:
            kind = (Kind.CREATE, Kind.SEND, Kind.DELETE)[self.place % 3]
            channel = "add" if kind is Kind.SEND else ""
            more: dict[str, Any] = {"session": session_id(self.key_base + self.place)}
            self.asked = client.submit(kind, self.key, channel, {"amount": 1} if channel else {}, **more)
        elif self.world.random.random() < 0.01:
            self.leave()


class Racer(Actor):
    """One of several clients that race to create the same documents. Exactly one succeeds for each document."""

    def __init__(self, world: World, number: int, keys: int, won: dict[str, int]) -> None:
        super().__init__(world)
        self.number, self.keys, self.won = number, keys, won
        self.place = 0
        self.asked = 0

    def opened(self) -> None:
        self.asked = 0

    @property
    def done(self) -> bool:
        return self.place == self.keys

    def step(self) -> None:
        client = self.connected()
        if client is None or self.done:
            return
        key = f"race-{self.place}"
        if self.asked:
            for reply in client.replies.get(self.asked, []):
                self.asked = 0
                if reply.failure is None:
                    assert key not in self.won, "two created the same document"
                    self.won[key] = self.number
                if reply.failure is None or not reply.failure.retryable:
                    assert reply.failure is None or reply.failure.reason == "DOCUMENT_EXISTS", reply.failure
                    self.place += 1
        elif self.world.random.random() < 0.05:
            identity = session_id(1_000_000 * (self.number + 1) + self.place)
            self.asked = client.submit(Kind.CREATE, key, "", {}, session=identity)
        elif self.world.random.random() < 0.01:
            self.leave()


class FreshReader(Actor):
    """A client that reads from any node at a position that some client has observed.

    The result must not be older than that position.
    """

    def __init__(self, world: World, key: str, writer: Writer) -> None:
        super().__init__(world)
        self.key, self.writer = key, writer
        self.asked: tuple[int, tuple[int, int]] | None = None

    def opened(self) -> None:
        self.asked = None

    def step(self) -> None:
        client = self.connected()
        if client is None:
            return
        if self.asked is not None:
            number, at = self.asked
            for reply in client.replies.get(number, []):
                self.asked = None
                if reply.failure is None:
                    assert (reply.epoch, reply.index) >= at
                else:
                    assert reply.failure.retryable, reply.failure
        elif self.writer.acked and self.world.random.random() < 0.05:
            epoch, index = self.writer.at
            more = {"consistency": Consistency.AT_LEAST, "epoch": epoch, "index": index}
            self.asked = (client.submit(Kind.READ, self.key, "", None, **more), self.writer.at)
        elif self.world.random.random() < 0.02:
            self.leave()
