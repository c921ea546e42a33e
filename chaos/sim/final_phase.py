"""The base of the phases that follow a run's last check, because they destroy documents or skip time."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from chaos.checkers.violation import Violation
from chaos.sim.clients import UnaryCall
from cluster.documents.deploy.bundle import from_path
from cluster.foundation.session.operations import Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.world import World

DOWN_MS: Final = 3_000.0
WITHIN_MS: Final = 60_000.0


class FinalPhase:
    """A sequential script of calls to one space, and of crashes.

    name: the name of its random stream and of its checker.
    """

    def __init__(self, world: World, name: str, space: str) -> None:
        self._world = world
        self._name = name
        self._space = space
        self._source = world.streams.named(name)

    def _crash(self, within_ms: float) -> None:
        """Crash one node soon, and restart it after a while."""
        world, source = self._world, self._source
        world.run_until(world.now_ms + source.uniform(0.0, within_ms))
        node = source.choice(list(world.running()))
        node.kill(source.random())
        world.run_until(world.now_ms + source.uniform(0.0, DOWN_MS))
        node.restart()

    def _deploy(self, source: Path) -> None:
        """Deploy the space, and wait until all nodes know it."""
        world, space = self._world, self._space
        self._decide("deploy", {"space": space, "bundle": from_path(source).encode()})
        self._await(lambda: [f"{node.name} lags" for node in world.running() if not node.core.metadata.find_space(space)])

    def _decide(self, channel: str, request: dict[str, object]) -> None:
        replies: list[Reply] = []
        self._world.operate(channel, Kind.SEND, msgspec.json.encode(request), replies.append)
        self._succeeded(channel, replies)

    def _ask(self, kind: Kind, key: str, payload: bytes, channel: str = "", space: str = "") -> Reply:
        replies: list[Reply] = []
        operation = Operation(0, kind, space or self._space, key, "eraser@sim", channel, payload, self._source.randbytes(16))
        UnaryCall(self._world, self._source, operation, replies.append).start()
        return self._succeeded(f"{kind.name} of {key}", replies)

    def _succeeded(self, what: str, replies: list[Reply]) -> Reply:
        self._world.run_until(self._world.now_ms + WITHIN_MS, lambda: bool(replies), 1.0)
        if not replies or replies[0].failure is not None:
            raise Violation(self._name, f"{what} did not succeed: {replies}")
        return replies[0]

    def _await(self, pending: Callable[[], list[str]], every_ms: float = 500.0) -> None:
        if not self._world.run_until(self._world.now_ms + WITHIN_MS, lambda: not pending(), every_ms):
            raise Violation(self._name, f"after {WITHIN_MS:.0f} ms, {pending()[0]}")
