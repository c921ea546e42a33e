"""Checks alarms and asks.

An alarm that is not cancelled fires exactly once, and never early. An ask is concluded exactly once, by an acknowledged answer
or by its timeout. The run waits for all of them, so it detects a shard whose time has stalled, regardless of the nodes' clocks.

The document records the alarms that it sets and their outcomes. The checker also answers the asks. For most asks, two workers
answer at about the same time, so that one of them is too late.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.history import Call, Name
from chaos.checkers.violation import Violation
from cluster.errors import StorageDamaged
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import DocumentId
from cluster.shard.model.document import waiting_of
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.checkpoints import NOT_WAITING, PendingWork

if TYPE_CHECKING:
    from chaos.sim.world import World

SPACE = "clock"
SILENT = (SPACE, "silent")
"""A fork that the operator creates. The alarms of the original document must not fire in it."""
PRINCIPAL = "worker@sim"
LATE_MS = 1_500.0
"""The maximum delay before an ask is answered. The ask may have timed out by then."""


class Alarms(WorkloadChecker):
    """A checker that verifies that each alarm fires once and never early, and that each ask ends exactly once.

    An ask is a document's request to an external worker. The checker also acts as the workers that answer the asks.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._source = world.streams.named("waiting/answers")
        self._open = 0
        self._counted: dict[tuple[Name, str], list[str]] = {}
        """For each document and ask: the workers whose answers were acknowledged."""

    def answered(self, call: Call) -> None:
        """Answer an ask if the call has opened one."""
        if call.name[0] != SPACE or call.channel != "ask" or not call.ok:
            return
        assert call.reply is not None
        ask = msgspec.json.decode(call.reply.payload)
        for worker in ("one", "other") if self._source.random() < 0.8 else ():
            self._open += 1
            self.world.after(self._source.uniform(0, LATE_MS), "call", self._answer, call.name, ask, worker)

    def _answer(self, name: Name, ask: str, worker: str) -> None:
        payload = msgspec.json.encode({"ask": ask, "value": worker})
        key = self._source.randbytes(16)
        operation = Operation(0, Kind.ANSWER, *name, PRINCIPAL, payload=payload, session=key)

        def on_reply(reply: Reply) -> None:
            self._open -= 1
            if reply.failure is None:
                self._counted.setdefault((name, ask), []).append(worker)
                self.world.marks["asks_answered"] += 1
            elif reply.failure.reason == "ASK_CLOSED":
                self.world.marks["asks_closed"] += 1

        self.world.call_unary(self._source, operation, on_reply)

    def behind(self) -> list[str]:
        """Answers in flight, and alarms that have not fired."""
        found = [f"{self._open} answers to asks are in flight"] if self._open else []
        late = self._waiting()
        return found + [
            f"{'/'.join(name)} has an alarm that is due at {due_ms} and still pending at {now_ms}"
            for name, (due_ms, now_ms) in late.items()
        ]

    def _waiting(self) -> dict[Name, tuple[int, int]]:
        """The documents with a pending deadline, each with (deadline, current time at its leader)."""
        found: dict[Name, tuple[int, int]] = {}
        for node in self.world.running():
            for shard, replica in node.core.replicas.items():
                now_ms = replica.time_at(node.clock_ms, node.core.context.clocks.stamp(replica, node.wall_ms))
                for name in self.world.documents_of(shard) if replica.serves else ():
                    due = waiting(replica, name).due_ms if name[0] == SPACE else None
                    if due is not None:
                        found[name] = (due, now_ms)
        return found

    def finished(self) -> None:
        for name, view in self.world.final_views().items():
            if name == SILENT:
                if view["rung"]:
                    raise Violation("alarms", f"{'/'.join(name)} is a fork, but fired inherited alarms: {view['rung']}")
            elif name[0] == SPACE:
                self._rung(name, view)
                self._concluded(name, view)

    def _rung(self, name: Name, view: Any) -> None:
        armed: dict[str, int] = view["armed"]
        cancelled = set(view["cancelled"])
        counted = Counter(view["rung"])
        for number, due_ms in armed.items():
            times = counted.pop(number, 0)
            if number in cancelled and times:
                raise Violation("alarms", f"{'/'.join(name)}: alarm {number} fired although it was cancelled")
            if number not in cancelled and times != 1:
                raise Violation(
                    "alarms", f"{'/'.join(name)}: alarm {number}, due at {due_ms}, fired {times} times instead of once"
                )
        if counted:
            raise Violation("alarms", f"{'/'.join(name)}: alarms {list(counted)} fired but were never set")
        for number, rang_ms in zip(view["rung"], view["times"], strict=True):
            if int(rang_ms) < int(armed[number]):
                raise Violation(
                    "alarms", f"{'/'.join(name)}: alarm {number} fired at {rang_ms}, before its due time {armed[number]}"
                )
        self.world.marks["alarms_rung"] += len(view["rung"])

    def _concluded(self, name: Name, view: Any) -> None:
        answers = dict(zip(view["concluded"], view["answers"], strict=True))
        if sorted(view["concluded"]) != sorted(view["asked"]):
            raise Violation(
                "asks", f"{'/'.join(name)} opened the asks {list(view['asked'])}, but concluded {view['concluded']}"
            )
        for (document, ask), counted in self._counted.items():
            if document == name and counted != [answers.get(ask)]:
                raise Violation(
                    "asks",
                    f"{'/'.join(name)}: the answers of {counted} were acknowledged, "
                    f"but the document recorded {answers.get(ask)!r}",
                )
        self.world.marks["asks_timed_out"] += view["answers"].count("")


def waiting(replica: ShardReplica, name: Name) -> PendingWork:
    """A document's pending work, read without loading the document into memory."""
    live = replica.cache.peek(*name)
    if live is not None:
        return live.waiting
    try:
        body = replica.cache.read_checkpoint(DocumentId(*name))
    except StorageDamaged:
        return NOT_WAITING  # latent corruption that the node has not read yet
    return NOT_WAITING if body is None else waiting_of(body)
