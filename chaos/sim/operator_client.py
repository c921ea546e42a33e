"""Requests of the simulated operators. No other client writes to their documents, so every response is predictable."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import msgspec

from chaos.checkers.violation import Violation
from chaos.sim.clients import UnaryCall
from cluster.errors import OutcomeUnknown
from cluster.foundation.session.operations import Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.world import World

AGAIN_MS = 20.0
LATE: Final = frozenset(("UNKNOWN_DOCUMENT", "UNKNOWN_SPACE"))
"""Errors from a partitioned leader that does not know the document yet. Nothing was logged, so the request is retried."""


class OperatorClient:
    """A client for simulated operators that retries each request and checks its response against the expected one.

    who: the operator's principal.
    checker: the checker name under which unexpected responses are reported.
    open: the number of pending requests.
    at: the last known position of each document, by key.
    """

    def __init__(self, world: World, source: random.Random, who: str, checker: str) -> None:
        self._world = world
        self._source = source
        self._who = who
        self._checker = checker
        self.open = 0
        self.at: dict[str, tuple[int, int]] = {}

    def ask(
        self,
        kind: Kind,
        key: str,
        channel: str,
        payload: dict[str, Any],
        place: tuple[int, int],
        then: Callable[[Reply], None],
        answer: bytes | None = None,
        *,
        refusal: str = "",
        space: str = "counter",
        identity: bytes = b"",
        is_repeat: bool = False,
    ) -> None:
        """Retry an operation until it gets a response, check the response, and call `then`.

        place: the expected position.
        answer: the expected payload.
        refusal: the expected error reason, if the operation must fail without any effect.
        identity: the idempotency key, if it is not a new one.
        is_repeat: whether the operation has already been acknowledged.
        """
        self.open += 1
        body, identity = msgspec.json.encode(payload), identity or self._source.randbytes(16)

        def start() -> None:
            operation = Operation(0, kind, space, key, self._who, channel, body, identity)
            UnaryCall(self._world, self._source, operation, answered).start()

        def answered(reply: Reply) -> None:
            failure = reply.failure
            if failure is not None and failure.reason in LATE:
                self._world.after(AGAIN_MS, "call", start)
                return
            what = f"{kind.name} of {key} at {place[0]}.{place[1]}"
            if is_repeat and failure is not None and failure.reason == OutcomeUnknown.reason:
                self.open -= 1  # the document has evicted the key, and has not run the operation again
                then(reply)
                return
            if refusal and (failure is None or failure.reason == refusal):
                if failure is None:
                    raise Violation(
                        self._checker, f"{what} should have been rejected, but was applied at {reply.epoch}.{reply.index}"
                    )
                self.open -= 1
                then(reply)
                return
            if failure is not None:
                raise Violation(self._checker, f"{what} was rejected: {failure.reason} {failure.message}")
            if (reply.epoch, reply.index) != place:
                raise Violation(self._checker, f"{what} was applied at {reply.epoch}.{reply.index} instead of {place}")
            if answer is not None and reply.payload != answer:
                raise Violation(self._checker, f"{what} returned {reply.payload!r} instead of {answer!r}")
            self.open -= 1
            self.at[key] = max(place, self.at.get(key, place))
            then(reply)

        start()
