"""Changes the limits of a space during faults, so that a command that succeeded earlier may now exceed them.

Every replica must run a command under the limits that applied when it was logged, even when it replays the command after a
crash. The replica checkers verify that. After convergence, a new limit must be enforced as soon as all nodes know it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import RANDOM_SPACE
from chaos.sim.clients import UnaryCall
from cluster.errors import BudgetExceeded
from cluster.foundation.session.operations import Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.world import World

CHANGES: Final = 6
STEPS: Final = (4, 8, 16, None)
"""The step limits to choose from. Some messages to a random document exceed the first three."""
BYTES: Final = (64, 256, None)
ANSWERED_MS: Final = 20_000.0
NOTICED_MS: Final = 2_000.0
"""The time within which all nodes learn of a change."""
SPACE, KEY = "counter", "limited"


class SpaceSettings(Observer):
    """A simulated space owner that changes the space's limits during faults, and checks that the limits are enforced.

    It is active in runs that have randomly generated documents.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._source = world.streams.named("settings")
        self.needed = any(work.space == RANDOM_SPACE for work in world.scenario.work)

    def begin(self) -> None:
        for _ in range(CHANGES):
            limits = {"steps_max": self._source.choice(STEPS), "state_bytes_max": self._source.choice(BYTES)}
            at_ms = self._source.uniform(0.0, SAFETY_MS)
            self.world.after(at_ms, "call", self._configure, RANDOM_SPACE, limits, lambda reply: None)

    def _configure(self, space: str, limits: dict[str, int | None], answered: object) -> None:
        request = msgspec.json.encode({"space": space, **limits})
        self.world.operate("configure", Kind.SEND, request, answered)  # type: ignore[arg-type]

    def count(self) -> None:
        """Set a limit that every message exceeds, then remove it. Raises Violation if either change has no effect."""
        self._ask(Kind.CREATE, "")
        for steps_max in (1, None):
            replies: list[Reply] = []
            self._configure(SPACE, {"steps_max": steps_max}, replies.append)
            self.world.run_until(self.world.now_ms + ANSWERED_MS, lambda replies=replies: bool(replies), 1.0)  # type: ignore[misc]
            if not replies or replies[0].failure is not None:
                raise Violation("settings", f"no node accepted a change of settings: {replies}")
            self.world.run_until(self.world.now_ms + NOTICED_MS)
            reason = self._ask(Kind.SEND, "add")
            if reason != (BudgetExceeded.reason if steps_max else ""):
                raise Violation(
                    "settings", f"with steps_max {steps_max}, {SPACE}/{KEY} unexpectedly returned {reason or 'success'}"
                )
        self.world.marks["limits_counted"] += 1

    def _ask(self, kind: Kind, channel: str) -> str:
        """Run an operation and return its error reason, or an empty string on success."""
        replies: list[Reply] = []
        operation = Operation(0, kind.value, SPACE, KEY, "owner@sim", channel, b"{}", self._source.randbytes(16))
        UnaryCall(self.world, self._source, operation, replies.append).start()
        self.world.run_until(self.world.now_ms + ANSWERED_MS, lambda: bool(replies), 1.0)
        if not replies:
            raise Violation("settings", f"{SPACE}/{KEY} did not respond")
        return replies[0].failure.reason if replies[0].failure is not None else ""
