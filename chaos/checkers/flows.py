"""Checks flows (durable workflows).

Each segment of a flow takes effect once and in order, even after failed attempts. A cancelled flow runs its cleanup and nothing
else. After all faults are healed, every flow finishes and leaves nothing pending. A fork inherits no flows.

The documents record the progress of their flows. The checker also answers each flow's first ask. In some runs it deploys code
that renames an await; a document with a flow suspended at that await keeps its current code.
"""

from __future__ import annotations

import base64
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers.alarms import waiting
from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.history import Call, Name
from chaos.checkers.violation import Violation
from chaos.documents import clock
from cluster.documents.deploy.bundle import decode, from_path
from cluster.errors import StorageDamaged
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.shard.replica import ShardReplica

if TYPE_CHECKING:
    from chaos.sim.world import World

SPACE = "errand"
FORK = (SPACE, "copied")
PARTS = 6
FOUND = [0, 10, 20]
PRINCIPAL = "runner@sim"
LATE_MS = 500.0
"""The maximum delay before an ask is answered. The ask may have timed out by then."""
DEPLOYED = 0.5
"""Share of the runs with flows in which the second version is deployed."""


@cache
def second_version(bundle: bytes) -> bytes:
    """The given bundle with one await renamed."""
    first = decode(bundle)
    files = tuple((path, content.replace(b'step="pause"', b'step="rest"')) for path, content in first.files)
    return replace(first, files=files).encode()


def is_meant(traceback: str) -> bool:
    """Whether a traceback is expected: a deliberate failure, a segment blocked by one, or an upgrade blocked by a flow."""
    return any(text in traceback for text in ('raise ValueError("meant")', "FlowBlocked", "handler run.pause was removed"))


BUNDLE = from_path(Path(clock.__file__).with_name("errand.py")).encode()


class Flows(WorkloadChecker):
    """A checker that verifies that every flow finishes, and that its segments (the code between two awaits) run once each and
    in order.

    It also acts as the worker that answers the flows' asks.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._source = world.streams.named("flows/answers")
        self._deploying = False
        self._began = False

    def answered(self, call: Call) -> None:
        """Answer the first ask of a flow that has started."""
        if call.name[0] != SPACE or call.channel != "go" or not call.ok:
            return
        assert call.reply is not None
        if not self._began and self._source.random() < DEPLOYED:
            self.world.after(self._source.uniform(0, 2_000.0), "call", self._deploy)
        self._began = True
        ask = msgspec.json.decode(call.reply.payload)
        if ask and self._source.random() < 0.8:
            self.world.after(self._source.uniform(0, LATE_MS), "call", self._answer, call.name, ask)

    def _answer(self, name: Name, ask: str) -> None:
        payload = msgspec.json.encode({"ask": ask, "value": "done"})
        operation = Operation(0, Kind.ANSWER, *name, PRINCIPAL, payload=payload, session=self._source.randbytes(16))
        self.world.call_unary(self._source, operation, lambda reply: None)

    def _deploy(self) -> None:
        self._deploying = True
        payload = {"space": SPACE, "bundle": base64.b64encode(second_version(BUNDLE)).decode()}
        self.world.operate("deploy", Kind.SEND, msgspec.json.encode(payload), self._deployed)

    def _deployed(self, reply: Reply) -> None:
        assert reply.failure is None, reply.failure
        self._deploying = False

    def behind(self) -> list[str]:
        """Flows that still wait for a timer or a message."""
        found = ["the second version of errands is not deployed yet"] if self._deploying else []
        for replica, name in self._documents():
            waits = waiting(replica, name)
            if waits.due_ms is not None or waits.sends:
                found.append(f"{'/'.join(name)} has suspended flows")
        return found

    def _documents(self) -> list[tuple[ShardReplica, Name]]:
        """The documents with flows, each with its shard's leader."""
        leaders = [
            (shard, replica)
            for node in (self.world.running() if self._began else ())
            for shard, replica in node.core.replicas.items()
            if replica.serves
        ]
        return [(replica, name) for shard, replica in leaders for name in self.world.documents_of(shard) if name[0] == SPACE]

    def finished(self) -> None:
        """Check that all flows have finished and left no state behind."""
        for replica, name in self._documents():
            try:
                instance = replica.cache.get(*name).instance
            except StorageDamaged:
                continue  # latent corruption that the node has not read yet
            if instance is not None:
                state = msgspec.msgpack.decode(instance.dump(), strict=False)
                left = {field: value for field, value in state.items() if field[0] == "-" and value}
                if left:
                    raise Violation("flows", f"{'/'.join(name)}: all flows should have ended, but this state remains: {left}")
                self._check_jobs(name, self.world.final_view(name, self.world.clients[0].name))

    def _check_jobs(self, name: Name, view: Any) -> None:
        for number, job in view["jobs"].items() if name != FORK else ():
            parts, whole = job["parts"], list(range(1, PARTS + 1))
            cancelled = parts[-1:] == [0]
            done = parts[:-1] if cancelled else parts
            if done != whole[: len(done)] or (not cancelled and len(done) < PARTS):
                raise Violation("flows", f"{'/'.join(name)}: flow {number} ran the wrong sequence of parts: {parts}")
            if len(done) == PARTS and job["found"] != FOUND:
                raise Violation(
                    "flows", f"{'/'.join(name)}: the child flows of {number} returned {job['found']} instead of {FOUND}"
                )
            self.world.marks["flows_cancelled" if cancelled else "flows_ended"] += 1
