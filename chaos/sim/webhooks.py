"""Delivers each webhook event several times while nodes crash, among refused and unverified requests.

This phase follows the final checks of the other workloads, so it does not change their scenarios.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from chaos.checkers.violation import Violation
from chaos.checkers.webhooks import check_deliveries
from chaos.documents import payee
from chaos.sim.clients import UnaryCall
from chaos.sim.purges import allows_extra_phase
from chaos.sim.randomness import Streams
from cluster.documents.deploy.bundle import from_path
from cluster.documents.http.requests import Request
from cluster.documents.http.webhooks import delivery_payload, webhook_sender
from cluster.documents.runtime import HTTP_CHANNEL, WEBHOOK_PATH
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

SHARE: Final = 0.1
SPACE, KEY, NAME = "payee", "main", "payments"
USER: Final = "user@sim"
EVENTS: Final = tuple(f"event{number}" for number in range(4))
WITHIN_MS: Final = 60_000.0


def has_webhooks(scenario: Scenario) -> bool:
    """Whether a run ends with this phase."""
    return allows_extra_phase(scenario) and Streams(scenario.seed).named("webhooks/whether").random() < SHARE


class Webhooks:
    """A simulated provider, whose requests enter the nodes as they do after a gateway has verified them."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._source = world.streams.named("webhooks")
        self._open = 0
        self._keys = 0
        self._acknowledged: set[str] = set()

    def run(self) -> None:
        """Run the phase. Raises Violation."""
        world, source = self._world, self._source
        world.dismiss_workloads()
        replies: list[Reply] = []
        deployment = msgspec.json.encode({"space": SPACE, "bundle": from_path(Path(payee.__file__)).encode()})
        world.operate("deploy", Kind.SEND, deployment, replies.append)
        self._await("the deployment", lambda: bool(replies) and self._is_deployed())
        for body in (b"refuse", b"accept", b"accept again"):
            for id in EVENTS * 2:
                self._deliver(webhook_sender(SPACE, NAME), id, body)
            self._deliver(source.choice((USER, webhook_sender(SPACE, "other"))), "unverified", body)
            world.run_until(world.now_ms + source.uniform(0.0, 20.0))
            node = source.choice(list(world.running()))
            node.kill(source.random())
            node.restart()
            self._await("a delivery", lambda: not self._open)
        views: list[Reply] = []
        UnaryCall(world, source, Operation(0, Kind.READ, SPACE, KEY, USER), views.append).start()
        self._await("the read", lambda: bool(views) and views[0].failure is None)
        check_deliveries(msgspec.json.decode(views[0].payload)["ran"], set(EVENTS), self._acknowledged)
        world.marks["webhooks_redelivered"] += 1

    def _is_deployed(self) -> bool:
        return all(any(each.name == SPACE for each in node.core.metadata.current.spaces) for node in self._world.running())

    def _deliver(self, sender: str, id: str, body: bytes) -> None:
        payload = delivery_payload(Request("POST", WEBHOOK_PATH + NAME, body=body), id)
        operation = Operation(0, Kind.SEND, SPACE, KEY, sender, HTTP_CHANNEL, payload, self._source.randbytes(16))
        self._open += 1
        self._keys += 1
        UnaryCall(self._world, self._source, operation, partial(self._answered, sender, id, body)).start()

    def _answered(self, sender: str, id: str, body: bytes, reply: Reply) -> None:
        self._open -= 1
        if reply.failure is None:
            self._acknowledged.add(id)
        elif self._was_evicted(reply.failure):
            self._deliver(sender, id, body)  # a provider redelivers after an error, and the gateway draws a new key

    def _was_evicted(self, failure: Failure) -> bool:
        """Whether a retry has found its response evicted, which is correct only if the document had too many keys to keep."""
        return failure.details.get("key") == "forgotten" and self._keys > self._world.settings.keys_max

    def _await(self, what: str, done: Callable[[], bool]) -> None:
        if not self._world.run_until(self._world.now_ms + WITHIN_MS, done, 10.0):
            raise Violation("webhooks", f"{what} did not complete within {WITHIN_MS:.0f} ms")
