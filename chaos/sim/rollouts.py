"""An operator that deploys new code to a canary set of documents, then to the whole space, and rolls it back, under load.

The new code differs from the old only by a comment. All checkers of these documents therefore still apply, and detect anything
that an upgrade loses or duplicates: alarms, asks, links, cursors, connections, files, or messages in flight.

A document gets the new code only if a rollout plan included it. At the end, every document that is read has the code of the
last step.
"""

from __future__ import annotations

import base64
import enum
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import msgspec

from chaos.checkers.history import Name
from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.sim.clients import UnaryCall
from chaos.sim.randomness import Streams
from cluster.documents.deploy.bundle import Bundle, code_hash, decode
from cluster.errors import StorageDamaged
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.shard.model.entries import CommandKind, LogCommand

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

SHARE: Final = 0.2
SPACES: Final = frozenset(
    ("album", "article", "chat", "clock", "drawn", "echo", "hands", "kiosk", "lobby", "mirror", "notes", "purse", "text")
)
"""The spaces that may get rollouts. The others are upgraded elsewhere, or their checkers count every command."""
SPACES_MAX: Final = 3
ORDERS_MAX: Final = 4
PAUSES_MS: Final = (0.0, 50.0, SAFETY_MS / 4)


class RolloutStage(enum.Enum):
    """One stage of a rollout: deploy new code to the canary documents, deploy it to all documents, or roll it back."""

    CANARY = "canary"
    ALL = "all"
    ROLLBACK = "rollback"


_NEXT: Final = {
    RolloutStage.ROLLBACK: (RolloutStage.CANARY, RolloutStage.ALL),
    RolloutStage.CANARY: (RolloutStage.ALL, RolloutStage.ROLLBACK),
    RolloutStage.ALL: (RolloutStage.ROLLBACK,),
}


@dataclass(frozen=True, slots=True)
class Rollout:
    """The plan for a staged deployment of new code to one space.

    canaries: the keys that get the code first.
    orders: the stages, each with the delay before it.
    """

    space: str
    canaries: tuple[str, ...]
    orders: tuple[tuple[float, RolloutStage], ...]


def draw_rollouts(streams: Streams, names: set[Name]) -> tuple[Rollout, ...]:
    """Draw the rollouts of a seed. names: the documents that its clients use."""
    source = streams.named("rollouts")
    if source.random() >= SHARE:
        return ()
    spaces = sorted(SPACES & {space for space, key in names if key})
    found = []
    for space in source.sample(spaces, min(SPACES_MAX, len(spaces))):
        keys = sorted(key for each, key in names if each == space and key)
        orders = [(source.uniform(50.0, SAFETY_MS * 0.6), source.choice(_NEXT[RolloutStage.ROLLBACK]))]
        for _ in range(source.randrange(ORDERS_MAX)):
            orders.append((source.uniform(0.0, source.choice(PAUSES_MS)), source.choice(_NEXT[orders[-1][1]])))
        found.append(Rollout(space, tuple(keys[::2]), tuple(orders)))
    return tuple(found)


def _commented(bundle: bytes) -> bytes:
    old = decode(bundle)
    return Bundle(old.entry, tuple((path, source + b"# new\n") for path, source in old.files), old.format).encode()


class RolloutRunner(Observer):
    """A simulated operator that executes one staged rollout and checks that each document gets the intended code."""

    def __init__(self, world: World, rollout: Rollout) -> None:
        super().__init__(world)
        self._rollout = rollout
        self._source = world.streams.named(f"rollouts/{rollout.space}")
        self._given: list[RolloutStage] = []
        self._done = 0
        self._reading: set[Name] = set()
        self._bundle = self._old = self._new = b""

    def begin(self) -> None:
        old = self.world.spaces.get(self._rollout.space)
        if old is None:  # a run that was shrunk may not use the space any more
            self._done = len(self._rollout.orders)
            return
        self._bundle = _commented(old)
        self._old, self._new = code_hash(old), code_hash(self._bundle)
        self._plan_next()

    def _plan_next(self) -> None:
        if self._done < len(self._rollout.orders):
            pause_ms, order = self._rollout.orders[self._done]
            self.world.pause_task(pause_ms, lambda: self._give(order))

    def _give(self, order: RolloutStage) -> None:
        self._given.append(order)
        self.world.note("rollout", self._rollout.space, order.value)
        request: dict[str, Any] = {"space": self._rollout.space, "expected": len(self._given)}
        if order is RolloutStage.ROLLBACK:
            channel, request["returns"] = "rollback", True
        else:
            channel, request["bundle"] = "deploy", base64.b64encode(self._bundle).decode()
            request["plan"] = {"keys": self._rollout.canaries if order is RolloutStage.CANARY else ()}
        self.world.operate(channel, Kind.SEND, msgspec.json.encode(request), self._answered)

    def _answered(self, reply: Reply) -> None:
        # A retry is rejected if an earlier attempt succeeded but its response was lost.
        if reply.failure is not None and "deployed to this space meanwhile" not in reply.failure.message:
            raise Violation("rollouts", f"{self._given[-1].value} of {self._rollout.space}: {reply.failure.message}")
        self._done += 1
        self._plan_next()

    def unfinished(self) -> list[str]:
        return [f"the rollout of {self._rollout.space} is in progress"] if self._done < len(self._rollout.orders) else []

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        if command.space != self._rollout.space or command.kind not in (CommandKind.CREATE, CommandKind.UPGRADE):
            return
        if command.code_hash == self._new and RolloutStage.ALL not in self._given and command.key not in self._rollout.canaries:
            raise Violation("rollouts", f"{command.space}/{command.key} received code whose rollout does not include it")
        if command.kind == CommandKind.UPGRADE and command.code_hash == self._old:
            self.world.marks["documents_rolled_back"] += 1

    def behind(self) -> list[str]:
        """Documents that do not have the code of the last step. Upgrades are lazy, so this also reads them."""
        outdated = list(self._outdated()) if self._given else []
        for name in outdated:
            if name not in self._reading:
                self._read(name)
        return [f"{'/'.join(name)} has not applied the rollout step {self._given[-1].value}" for name in outdated]

    def _outdated(self) -> Iterator[Name]:
        last = self._given[-1]
        wanted = self._old if last is RolloutStage.ROLLBACK else self._new
        leaders = [replica for node in self.world.running() for replica in node.core.replicas.values() if replica.serves]
        for leader in leaders:
            for space, key in self.world.documents_of(leader.id):
                if space == self._rollout.space and (last is not RolloutStage.CANARY or key in self._rollout.canaries):
                    with suppress(StorageDamaged):  # latent corruption that the node has not read yet
                        live = leader.cache.peek_metadata(space, key) or leader.cache.get(space, key)
                        if live.instance is not None and live.code_hash != wanted:
                            yield space, key

    def _read(self, name: Name) -> None:
        self._reading.add(name)
        operation = Operation(0, Kind.READ, *name, self.world.clients[0].principal)
        UnaryCall(self.world, self._source, operation, lambda reply: self._reading.discard(name)).start()
