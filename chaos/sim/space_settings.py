"""An owner changes the limits of a space while faults happen, so commands that ran before may not run now.

All replicas must run a command under the limits that counted when it was logged, also when they run it again after a crash: the
checkers of replicas see to that. In the end, limits must count as soon as all nodes know them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from chaos.checkers.violation import Violation
from chaos.sim import random_documents
from chaos.sim.clients import UnaryCall
from chaos.sim.faults import SAFETY_MS
from chaos.sim.observer import Observer
from cluster.errors import BudgetExceeded
from cluster.session.operations import Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.world import World

CHANGES: Final = 6
STEPS: Final = (4, 8, 16, None)
"""Some messages to a random document need more than the first three."""
BYTES: Final = (64, 256, None)
ANSWERED_MS: Final = 20_000.0
NOTICED_MS: Final = 2_000.0
"""After a change, all nodes know of it within this time."""
SPACE, KEY = "counter", "limited"


class SpaceSettings(Observer):
    """Changes settings in runs that have random documents."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._source = world.streams.named("settings")
        self.needed = any(work.space == random_documents.SPACE for work in world.scenario.work)

    def begin(self) -> None:
        for _ in range(CHANGES):
            limits = {"steps_max": self._source.choice(STEPS), "state_bytes_max": self._source.choice(BYTES)}
            at_ms = self._source.uniform(0.0, SAFETY_MS)
            self.world.after(at_ms, "call", self._configure, random_documents.SPACE, limits, lambda reply: None)

    def _configure(self, space: str, limits: dict[str, int | None], answered: object) -> None:
        request = msgspec.json.encode({"space": space, **limits})
        self.world.operate("configure", Kind.SEND, request, answered)  # type: ignore[arg-type]

    def count(self) -> None:
        """Set a limit that no message keeps, and take it back. Raises Violation if it does not count."""
        self._ask(Kind.CREATE, "")
        for steps_max in (1, None):
            replies: list[Reply] = []
            self._configure(SPACE, {"steps_max": steps_max}, replies.append)
            self.world.run_until(self.world.now_ms + ANSWERED_MS, lambda replies=replies: bool(replies), 1.0)  # type: ignore[misc]
            if not replies or replies[0].failure is not None:
                raise Violation("settings", f"nobody takes a change of settings: {replies}")
            self.world.run_until(self.world.now_ms + NOTICED_MS)
            reason = self._ask(Kind.SEND, "add")
            if reason != (BudgetExceeded.reason if steps_max else ""):
                raise Violation("settings", f"with steps_max {steps_max}, {SPACE}/{KEY} answers {reason or 'as ever'}")
        self.world.marks["limits_counted"] += 1

    def _ask(self, kind: Kind, channel: str) -> str:
        """The reason why an operation was refused; empty if it was not."""
        replies: list[Reply] = []
        operation = Operation(0, kind.value, SPACE, KEY, "owner@sim", channel, b"{}", self._source.randbytes(16))
        UnaryCall(self.world, self._source, operation, replies.append).start()
        self.world.run_until(self.world.now_ms + ANSWERED_MS, lambda: bool(replies), 1.0)
        if not replies:
            raise Violation("settings", f"{SPACE}/{KEY} does not answer")
        return replies[0].failure.reason if replies[0].failure is not None else ""
