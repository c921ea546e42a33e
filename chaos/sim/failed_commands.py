"""Lets alarms fail, and then repeats or dismisses them, while nodes crash and shards split."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from chaos import documents
from chaos.checkers.failed_commands import CHECKER, SPACE, check_accounted, find_listed
from chaos.checkers.violation import Violation
from chaos.sim.clients import UnaryCall
from chaos.sim.final_phase import FinalPhase
from chaos.sim.purges import allows_extra_phase
from chaos.sim.randomness import Streams
from cluster.errors import HandlerFailed, OutcomeUnknown, UnknownFailure
from cluster.foundation.session.operations import Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

SHARE: Final = 0.05
SOURCE: Final = Path(documents.__file__).with_name("fuse.py")
KEYS: Final = ("f0", "f1", "f2")
ALARMS: Final = 2
OPERATORS: Final = 2
DISMISSED: Final = 0.25
CRASHES: Final = 0.4


def has_failed_commands(scenario: Scenario) -> bool:
    """Whether a run ends with this phase."""
    return allows_extra_phase(scenario) and Streams(scenario.seed).named(f"{CHECKER}/whether").random() < SHARE


class FailedCommands(FinalPhase):
    """Simulated operators that race each other to resolve the failed alarms of a few documents."""

    def __init__(self, world: World) -> None:
        super().__init__(world, CHECKER, SPACE)
        self._positions: dict[str, dict[int, tuple[int, int]]] = {}

    def run(self) -> None:
        """Run the phase. Raises Violation."""
        world = self._world
        world.dismiss_workloads()
        self._deploy(SOURCE)
        for key in KEYS:
            self._ask(Kind.CREATE, key, b'{"alarms":%d}' % ALARMS)
        self._crash(400.0)
        world.splits.split(world.splits.shard_map.shard_of(SPACE, KEYS[0]))
        self._crash(100.0)
        self._await(world.splits.unfinished)
        for key in KEYS:
            self._resolve_all(key)
        world.marks["failures_resolved"] += 1

    def _resolve_all(self, key: str) -> None:
        remaining = list(range(ALARMS))
        self._await_listed(key, remaining)
        failed_before = self._positions[key][0]
        self._race(Kind.REPEAT, key, failed_before, HandlerFailed.reason)
        self._ask(Kind.SEND, key, b"{}", "mend")
        repeated = []
        while remaining:
            self._await_listed(key, remaining, failed_before)
            number = remaining.pop(0)
            kind = Kind.DISMISS if self._source.random() < DISMISSED else Kind.REPEAT
            self._race(kind, key, self._positions[key][number], "")
            if kind is Kind.REPEAT:
                repeated.append(number)
            check_accounted(key, msgspec.json.decode(self._ask(Kind.READ, key, b"").payload)["rung"], repeated)
        self._await_listed(key, [])

    def _await_listed(self, key: str, numbers: list[int], resolved: tuple[int, int] | None = None) -> None:
        """Wait until a leader lists exactly these alarms, and none at the position `resolved`."""

        def pending() -> list[str]:
            listed = find_listed(self._world, key)
            if listed is None or sorted(listed) != numbers or resolved in listed.values():
                return [f"{key} lists the failed alarms {listed} instead of {numbers}"]
            self._positions[key] = listed
            return []

        self._await(pending)

    def _race(self, kind: Kind, key: str, position: tuple[int, int], reason: str) -> None:
        """Send the same order from several operators. One must end with `reason`, and the others must find it resolved."""
        replies: list[Reply] = []
        order = msgspec.json.encode({"position": position})
        for number in range(OPERATORS):
            operation = Operation(0, kind, SPACE, key, f"operator{number}@sim", "", order, self._source.randbytes(16))
            UnaryCall(self._world, self._source, operation, replies.append).start()
        if self._source.random() < CRASHES:
            self._crash(20.0)
        self._await(lambda: [] if len(replies) == OPERATORS else [f"{kind.name} of {key} is pending"])

        reasons = ["" if each.failure is None else each.failure.reason for each in replies]
        ran = [each for each in reasons if each != UnknownFailure.reason]
        if ran != [reason] and OutcomeUnknown.reason not in ran:
            raise Violation(CHECKER, f"racing orders to {kind.name} {position} of {key} ended with {reasons}")
