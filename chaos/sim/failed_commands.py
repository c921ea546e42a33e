"""Lets alarms fail, and then repeats, dismisses or withdraws them, while nodes crash and shards split."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from chaos import documents
from chaos.checkers.failed_commands import CHECKER, COUNTED, SPACE, check_accounted, find_listed
from chaos.checkers.violation import Violation
from chaos.sim.clients import UnaryCall
from chaos.sim.final_phase import FinalPhase
from chaos.sim.purges import allows_extra_phase
from chaos.sim.randomness import Streams
from cluster.errors import DocumentDeleted, HandlerFailed, OutcomeUnknown, UnknownFailure
from cluster.foundation.session.operations import Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

SHARE: Final = 0.05
SOURCE: Final = Path(documents.__file__).with_name("fuse.py")
KEYS: Final = ("f0", "f1", "f2")
ALARMS: Final = 3
"""Operators resolve one of a document's alarms, a client withdraws one, and the last outlives the document."""
OPERATORS: Final = 2
DISMISSED: Final = 0.25
CRASHES: Final = 0.4
HEAD_STARTS_MS: Final = (0.0, 0.0, 1.0, 200.0)
"""How long before the repeat a client withdraws its alarm. Without a head start, either may be logged first."""


def has_failed_commands(scenario: Scenario) -> bool:
    """Whether a run ends with this phase."""
    return allows_extra_phase(scenario) and Streams(scenario.seed).named(f"{CHECKER}/whether").random() < SHARE


class FailedCommands(FinalPhase):
    """Simulated operators that race each other, and a client, to resolve the failed alarms of a few documents."""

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
        numbers = list(range(ALARMS))
        self._await_listed(key, numbers)
        failed_before = self._positions[key][0]
        self._race(Kind.REPEAT, key, failed_before, HandlerFailed.reason)
        self._ask(Kind.SEND, key, b"{}", "mend")
        self._await_listed(key, numbers, failed_before)
        resolved, withdrawn, last = self._source.sample(numbers, ALARMS)

        kind = Kind.DISMISS if self._source.random() < DISMISSED else Kind.REPEAT
        self._race(kind, key, self._positions[key][resolved], "")
        repeated = [resolved] if kind is Kind.REPEAT else []
        check_accounted(key, self._view(key), repeated)
        self._await_listed(key, sorted([withdrawn, last]))

        reason = self._withdraw(key, withdrawn)
        view = self._view(key)
        if not reason or (reason == OutcomeUnknown.reason and withdrawn in view["rung"]):
            repeated.append(withdrawn)
        check_accounted(key, view, repeated)
        self._await_listed(key, [last])

        self._ask(Kind.SEND, key, b"{}", "end")
        self._crash_sometimes()
        self._await_listed(key, [COUNTED])
        self._race(Kind.DISMISS, key, self._positions[key][COUNTED], "", gone=DocumentDeleted.reason)
        self._await_listed(key, [])

    def _view(self, key: str) -> dict[str, list[int]]:
        return msgspec.json.decode(self._ask(Kind.READ, key, b"").payload, type=dict)

    def _crash_sometimes(self) -> None:
        if self._source.random() < CRASHES:
            self._crash(20.0)

    def _withdraw(self, key: str, number: int) -> str:
        """Cancel or replace an alarm while an operator repeats it. Return the reason with which the repeat ends."""
        world = self._world
        message = (Kind.SEND, self._source.choice(["cancel", "postpone"]), {"number": number})
        repeat = (Kind.REPEAT, "", {"position": self._positions[key][number]})
        replies: dict[Kind, Reply] = {}
        for kind, channel, payload in (message, repeat):
            self._start(kind, key, "racer@sim", channel, payload, partial(replies.__setitem__, kind))
            world.run_until(world.now_ms + self._source.choice(HEAD_STARTS_MS))
        self._crash_sometimes()
        self._await(lambda: [] if len(replies) == 2 else [f"the withdrawal in {key} is pending"])

        self._succeeded(f"the withdrawal in {key}", [replies[Kind.SEND]])
        failure = replies[Kind.REPEAT].failure
        return "" if failure is None else failure.reason

    def _start(self, kind: Kind, key: str, who: str, channel: str, payload: object, done: Callable[[Reply], None]) -> None:
        operation = Operation(0, kind, SPACE, key, who, channel, msgspec.json.encode(payload), self._source.randbytes(16))
        UnaryCall(self._world, self._source, operation, done).start()

    def _await_listed(self, key: str, numbers: list[int], resolved: tuple[int, int] | None = None) -> None:
        """Wait until a leader lists exactly these alarms, and none at the position `resolved`."""

        def pending() -> list[str]:
            listed = find_listed(self._world, key)
            if listed is None or sorted(listed) != numbers or resolved in listed.values():
                return [f"{key} lists the failed alarms {listed} instead of {numbers}"]
            self._positions[key] = listed
            return []

        self._await(pending)

    def _race(self, kind: Kind, key: str, position: tuple[int, int], reason: str, gone: str = UnknownFailure.reason) -> None:
        """Send the same order from several operators. One must end with `reason`, and the others with `gone`."""
        replies: list[Reply] = []
        for number in range(OPERATORS):
            self._start(kind, key, f"operator{number}@sim", "", {"position": position}, replies.append)
        self._crash_sometimes()
        self._await(lambda: [] if len(replies) == OPERATORS else [f"{kind.name} of {key} is pending"])

        reasons = ["" if each.failure is None else each.failure.reason for each in replies]
        ran = [each for each in reasons if each != gone]
        if ran != [reason] and OutcomeUnknown.reason not in ran:
            raise Violation(CHECKER, f"racing orders to {kind.name} {position} of {key} ended with {reasons}")
