"""Documents that send messages to each other in a simulated cluster."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import chaos.documents.purse
from cluster.documents.deploy.bundle import from_path
from cluster.documents.execution.unattended import UNKNOWN
from cluster.documents.runtime import Settings
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, ShardId
from cluster.shard.model.document import LiveDocument
from cluster.shard.persistence import failing_documents
from tests.node.core.alarm_cluster import authored
from tests.node.core.world import SimulatedNode

SPACE = "purse"
BUNDLE = from_path(Path(chaos.documents.purse.__file__)).encode()
DIARY = """
from cluster import Command, Document, Maybe, Principal, field, on, read

class Diary(Document, on_missing="create"):
    unheard: list[str] = field.public()

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.authority != "moot"

    @on.message
    def tell(self, ctx: Command, other: str) -> None:
        ctx.send(Diary.hear, other, then=self.heard)

    @on.message
    def hear(self, ctx: Command) -> int:
        return 1

    @on.answer
    def heard(self, ctx: Command, answer: Maybe[int]) -> None:
        if not answer.get(0):
            self.unheard.append(ctx.sender.agent)
"""
"""Its gate admits no documents, so none can create another one by sending it something."""
BELL = """
from cluster import Command, Document, Maybe, anyone, field, link, on, read

class Bell(Document):
    gate = anyone
    near: str = field.public("")
    asks: bool = field.public(False)
    rung: int = field.public(0)

    @read.export
    def rings(self) -> int:
        return self.rung

    bell = link(rings, key=lambda self: self.near)

    @on.message
    def hang(self, ctx: Command, near: str, asks: bool) -> None:
        self.near, self.asks = near, asks

    @on.link(bell)
    def listen(self, ctx: Command) -> None:
        ctx.send(Bell.ask, "b", then=self.told) if self.asks else ctx.send(Bell.ring, self.near)

    @on.message
    def ring(self, ctx: Command) -> None:
        self.rung += 1

    @on.message
    def ask(self, ctx: Command) -> None:
        pass

    @on.answer
    def told(self, ctx: Command, done: Maybe[None]) -> None:
        self.rung += 1
"""
"""One of them hears another one, or itself, and makes it ring again: by a message, or by the answer to one."""
FULL = 1_000


class Purses:
    """A cluster with the simulator's purses, or with other documents."""

    def __init__(self, *keys: str, bundle: bytes = BUNDLE, settings: Settings | None = None, **options: Any) -> None:
        self.world, self.client = authored(SPACE, bundle, settings, **options)
        for key in keys:
            self.ask(Kind.CREATE, key)

    def ask(self, kind: Kind, key: str, channel: str = "", **parameters: object) -> Any:
        """An operation that must succeed. Returns its result."""
        return self.client.result(kind, key, channel, parameters, space=SPACE)

    def pay(self, key: str, *others: str, coins: int = 10, **how: object) -> None:
        self.ask(Kind.SEND, key, "pay", keys=others, coins=coins, **how)

    def coins(self, *keys: str) -> list[int]:
        """What these purses have once nothing of theirs is on its way."""
        for _ in range(200):
            views = [self.ask(Kind.READ, key) for key in keys]
            if not any(view["away"] for view in views):
                return [view["coins"] for view in views]
            self.world.run(20)
            for key in keys:
                self._refund_unknown(key)
        raise AssertionError(f"something is still on its way: {views}")

    def _refund_unknown(self, key: str) -> None:
        """State that the payments with an unknown outcome have not run, as an operator does after a restore."""
        cache = self.leader(key).core.replicas[self.shard_of(key)].cache
        for each in failing_documents.record(cache, DocumentId(SPACE, key)).kept:
            if each.call.kind == UNKNOWN:
                self.ask(Kind.REPEAT, key, position=each.position, not_run=True)

    def shard_of(self, key: str) -> ShardId:
        return self.world.shard_of(key, SPACE)

    def leader(self, key: str) -> SimulatedNode:
        return self.world.leader_of(self.shard_of(key))

    def live(self, key: str) -> LiveDocument:
        return self.leader(key).core.replicas[self.shard_of(key)].cache.get(SPACE, key)

    def apart(self) -> tuple[str, str]:
        """Two keys in different shards."""
        return "a", next(key for key in "bcdefgh" if self.shard_of(key) != self.shard_of("a"))

    def crash(self, node: SimulatedNode) -> None:
        """The node dies, and a client of another one goes on."""
        self.client = self.world.go_on_without(node)
