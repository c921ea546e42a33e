"""A document type that records its connections, and clients that connect and leave."""

from __future__ import annotations

import textwrap
from collections import Counter
from typing import Any

import msgspec

from cluster.foundation.session.operations import Delta, Kind
from cluster.ids import Principal
from cluster.shard.reads.presence import connection_name
from tests.node.core.alarm_cluster import authored
from tests.node.core.example_clients import Viewer
from tests.node.core.world import Client, SimulatedNode, World

SOURCE = textwrap.dedent(
    '''
    from cluster import Command, Document, Principal, Refused, anyone, field, on, read

    class Full(Refused):
        """Nobody else comes in."""

    class Lobby(Document, on_missing="create"):
        here: list[str] = field.public()
        heard: list[str] = field.public()
        closed: bool = field.public(False)
        banned: list[str] = field.public()

        @read.gate
        def enter(self, who: Principal) -> bool:
            return who.agent not in self.banned

        @on.connect
        def arrive(self, ctx: Command) -> None:
            if self.closed:
                raise Full()
            if ctx.sender.agent == "buggy":
                raise ValueError("a bug")
            self.here.append(ctx.cause)
            self.heard.append("+" + ctx.cause)

        @on.disconnect
        def leave(self, ctx: Command) -> None:
            self.here.remove(ctx.cause)
            self.heard.append("-" + ctx.cause)
            if ctx.sender.agent == "clumsy":
                raise ValueError("a bug")

        @on.message
        def close(self, ctx: Command) -> None:
            self.closed = True

        @on.message
        def reopen(self, ctx: Command) -> None:
            self.closed = False

        @on.message
        def ban(self, ctx: Command, agent: str) -> None:
            self.banned.append(agent)

        @on.message
        def note(self, ctx: Command, text: str) -> None:
            pass

        @on.delete
        def over(self, ctx: Command) -> bool:
            return True
    '''
)
DEAF = SOURCE.replace("    @on.connect\n", "").replace("    @on.disconnect\n", "")
"""The same without the two handlers."""


def lobbies(source: str = SOURCE, **options: Any) -> tuple[World, Client]:
    """A cluster with the space `lobby`."""
    return authored("lobby", source, **options)


def with_lobby(**options: Any) -> tuple[World, Client]:
    """A cluster with the document lobby/one, which a read has created."""
    world, client = lobbies(**options)
    view(client)
    return world, client


def view(client: Client, key: str = "one") -> dict[str, Any]:
    return client.result(Kind.READ, key, space="lobby")


def send(client: Client, channel: str, key: str = "one", **parameters: object) -> None:
    client.result(Kind.SEND, key, channel, parameters, space="lobby")


def watch(client: Client, who: str, key: str = "one", **more: object) -> int:
    """Watch, and wait for the answer."""
    number = client.submit(Kind.WATCH, key, "", None, space="lobby", principal=f"{who}@acme", **more)
    client.world.run_until(lambda: number in client.replies)
    return number


def unwatch(client: Client, number: int, key: str = "one") -> None:
    operation = client.operation(Kind.UNWATCH, key, "", None, space="lobby")
    client.submit_all(msgspec.structs.replace(operation, id=number))


def leader_of(world: World, key: str = "one") -> SimulatedNode:
    return world.leader(key, "lobby")


def name_of(client: Client, number: int, who: str) -> str:
    """The name of a connection."""
    return connection_name(Principal(who, "acme"), (client.node.name, client.number), number)


def count_arrivals(heard: list[str]) -> Counter[str]:
    """How often each connection came, from a list of arrivals and departures. Every departure must follow its arrival."""
    there: set[str] = set()
    came: Counter[str] = Counter()
    for what in heard:
        connection = what[1:]
        if what[0] == "+":
            assert connection not in there, f"{connection} came and was there"
            there.add(connection)
            came[connection] += 1
        else:
            assert connection in there, f"{connection} went and was not there"
            there.discard(connection)
    return came


class Guest(Viewer):
    """A client that watches the lobby, and occasionally closes its watch or stream and reconnects."""

    def __init__(self, world: World, number: int) -> None:
        super().__init__(world, "lobby", f"w{number}@acme")

    def opened(self) -> None:
        super().opened()
        assert self.client is not None
        self.seen = len(self.client.order)

    @property
    def connection(self) -> str:
        assert self.client is not None
        return name_of(self.client, self.watch, self.principal.partition("@")[0])

    def step(self) -> None:
        super().step()
        if self.client is not None and self.world.random.random() < 0.01:
            unwatch(self.client, self.watch)
            self.opened()

    def take(self, delta: Delta) -> None:
        if delta.watch == self.watch:
            super().take(delta)
