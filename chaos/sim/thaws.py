"""An operator that thaws documents that froze because no majority agreed, using the steps of `moot doc thaw`.

Some time after a document freezes, the operator reads its checkpoint on every responsive node and picks one at random. It
imposes that checkpoint on all replicas, in an epoch above all that it read. The request has no idempotency key and is retried
until it gets a response. After a rejection the operator starts over, because it may have read from a stale node. Some requests
are sent again after they succeed.

`divergence` reads the effect of a thaw from the log, because its response may be lost.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.violation import Violation
from chaos.plans.operations import ScheduledOperation
from chaos.sim.clients import UnaryCall
from cluster.errors import StorageError
from cluster.errors.obstacles import DocumentNotReady
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import Principal
from cluster.shard.apply.thaws import ThawOrder
from cluster.shard.model.document import decode_record

if TYPE_CHECKING:
    from chaos.sim.world import World

LOOKS_MS = (5.0, 1_500.0)
"""How long a document stays frozen before the operator acts."""
AGAIN_MS = 60.0
LATE = 0.5
"""Share of thaws that are sent again after they succeed."""
_WHO = str(Principal("thawer", "sim"))


class Thaws:
    """A simulated operator that thaws documents that froze after a divergence, if the scenario enables it."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._source = world.streams.named("thaws")
        self._busy: set[str] = set()

    def froze(self, space: str, key: str) -> None:
        """Schedule a thaw for a document that froze because its replicas differ."""
        if self._world.scenario.thaws and key not in self._busy:
            self._busy.add(key)
            client = self._source.randrange(len(self._world.clients))
            self._world.clients[client].perform(ScheduledOperation(self._world.now_ms, client, Kind.WATCH, space, key))
            self._world.after(self._source.uniform(*LOOKS_MS), "call", self._try, space, key)

    def unfinished(self) -> list[str]:
        """Documents that still have to be thawed."""
        return [f"{key} is frozen, and not thawed yet" for key in sorted(self._busy)]

    def _try(self, space: str, key: str) -> None:
        if not self._world.divergences.undecided((space, key)):
            self._busy.discard(key)
            return
        found = self._ask(space, key)
        if not found:
            self._again(space, key)
            return
        if not any(decode_record(record).frozen for _, record in found.values()):
            self._busy.discard(key)  # the nodes that did not know of the freeze have become a majority
            return
        chosen = self._source.choice(sorted(found))
        epoch = 1 + max(epoch for epoch, _ in found.values())
        record = found[chosen][1]
        order = msgspec.json.encode(ThawOrder(chosen, "somebody must", epoch, record))
        self._world.note("thaws", f"{space}/{key}", f"as on {chosen}, epoch {epoch}, of {sorted(found)}")
        self._send(space, key, order, epoch, decode_record(record).index + 1)

    def _ask(self, space: str, key: str) -> dict[str, tuple[int, bytes]]:
        """The document's epoch and checkpoint on each responsive node that has it."""
        found = {}
        for node in self._world.nodes.values():
            shard = node.core.routing.shard_of(space, key) if node.answers else None
            replica = node.core.replicas.get(shard) if shard is not None and self._world.accepts_clients(node) else None
            if replica is None or not replica.health.may_compare:
                continue
            try:
                live = replica.cache.get(space, key)
            except (DocumentNotReady, StorageError):
                continue
            if live.alive:
                found[str(node.name)] = live.epoch, live.record()
        return found

    def _again(self, space: str, key: str) -> None:
        """Retry later. First send a command, which shows a leader that missed the freeze that the other replicas are frozen."""
        self._world.divergences.touch_one(key)
        self._world.after(AGAIN_MS * self._source.uniform(0.5, 1.5), "call", self._try, space, key)

    def _send(self, space: str, key: str, order: bytes, epoch: int, index: int) -> None:
        operation = Operation(0, Kind.THAW, space, key, _WHO, "", order)

        def answered(reply: Reply) -> None:
            if reply.failure is not None:
                self._world.note("thaws", f"{space}/{key}", f"{reply.failure.reason}: {reply.failure.message}")
                self._again(space, key)
                return
            if (reply.epoch, reply.index) != (epoch, index):
                raise Violation(
                    "thaws", f"{space}/{key} resumed at {reply.epoch}.{reply.index}, but the thaw specified {epoch}.{index}"
                )
            self._busy.discard(key)
            self._world.divergences.thawed(key, epoch)
            if self._source.random() < LATE:
                self._world.after(self._source.uniform(0.0, 500.0), "call", late)

        def late() -> None:
            UnaryCall(self._world, self._source, operation, refused).start()

        def refused(reply: Reply) -> None:
            if reply.failure is None:
                raise Violation("thaws", f"{space}/{key} was thawed to epoch {epoch} twice, at {reply.epoch}.{reply.index}")

        UnaryCall(self._world, self._source, operation, answered).start()
