"""A client that retries calls after the document has evicted their idempotency keys.

The client sends more keyed messages to its own document than the document retains, and then retries some of the first. Each
retry must return the original response or OUTCOME_UNKNOWN. `chaos.checkers.commands` detects one that runs again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.sim.clients import UnaryCall
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import Principal

if TYPE_CHECKING:
    from chaos.sim.world import World

SHARE = 0.4
"""Share of seeds with late retries, among those whose documents retain few keys."""
SESSIONS_MAX = 16
REPEATS = 3
REPEATED_WITHIN_MS = 2_000.0
SPACE, KEY = "counter", "late"
_WHO = str(Principal("tardy", "sim"))


class LateRetries(Observer):
    """A simulated client that retries calls after the document has evicted their idempotency keys.

    It runs only in a random share of the simulations whose documents retain few keys.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._source = world.streams.named("late repeats")
        limits = world.scenario.limits
        drawn = self._source.random() < SHARE
        self.needed = drawn and limits.sessions_max <= SESSIONS_MAX
        self._at_ms = self._source.uniform(50.0, SAFETY_MS * 0.5)
        self._wanted = limits.keys_max + self._source.randint(REPEATS, 2 * REPEATS)
        self._answered: list[tuple[Operation, Reply]] = []
        self._waiting = 0

    def begin(self) -> None:
        self.world.after(self._at_ms, "call", self._send, Kind.CREATE, "", b"{}")

    def unfinished(self) -> list[str]:
        """Operations that still await a response."""
        return [f"{self._waiting} operations with idempotency keys are pending"] if self._waiting else []

    def _send(self, kind: Kind, channel: str, payload: bytes) -> None:
        operation = Operation(0, kind, SPACE, KEY, _WHO, channel, payload, self._source.randbytes(16))

        def answered(reply: Reply) -> None:
            self._waiting -= 1
            self._answered.append((operation, reply))
            if len(self._answered) < self._wanted:
                self._send(Kind.SEND, "add", b'{"amount":%d}' % len(self._answered))
                return
            for first in self._answered[:REPEATS]:
                self.world.after(self._source.uniform(0.0, REPEATED_WITHIN_MS), "call", self._repeat, *first)

        self._waiting += 1
        UnaryCall(self.world, self._source, operation, answered).start()

    def _repeat(self, operation: Operation, first: Reply) -> None:
        def answered(reply: Reply) -> None:
            self._waiting -= 1
            if reply.failure is not None and reply.failure.reason == "OUTCOME_UNKNOWN":
                self.world.marks["keys_forgotten"] += 1
            elif (reply.epoch, reply.index, reply.payload) != (first.epoch, first.index, first.payload):
                raise Violation("exactly once", f"{operation} returned {first}, but its retry returned {reply}")

        self._waiting += 1
        UnaryCall(self.world, self._source, operation, answered).start()
