"""Lets documents expire and delete themselves while readers and viewers come and go and nodes crash."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from chaos import documents
from chaos.checkers.endings import PERIOD_MS, SPACE, Expiries
from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.sim.clients import SessionClient, UnaryCall
from chaos.sim.final_phase import FinalPhase
from chaos.sim.randomness import Streams
from cluster.foundation.session.client_events import Answered, ArgumentsRefused, Changed, WatchClosed, WatchEnded, WatchOpened
from cluster.foundation.session.operations import Consistency, Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

SHARE: Final = 0.2
"""Share of the seeds with erasures that have this phase."""
SOURCE: Final = Path(documents.__file__).with_name("party.py")
WATCHED: Final = ("hall", "left0", "left1")
"""The first is watched to the end, and receives the messages of the documents that delete themselves."""
ROUNDS: Final = 4
POLLS: Final = 6
VIEWER: Final = 900


def has_endings(scenario: Scenario) -> bool:
    """Whether a run has this phase."""
    return scenario.erasures and not scenario.restored and Streams(scenario.seed).named("endings/whether").random() < SHARE


class _Viewer(SessionClient):
    """A client whose watches must last until it closes them."""

    def watch(self, key: str) -> None:
        self._step(WatchOpened(1 + WATCHED.index(key), SPACE, key))

    def leave(self, key: str) -> None:
        self._step(WatchClosed(1 + WATCHED.index(key)))

    def _on_happened(self, happened: list[Answered | Changed | ArgumentsRefused | WatchEnded]) -> None:
        for each in happened:
            if isinstance(each, WatchEnded):
                raise Violation("endings", f"the watch of {WATCHED[each.watch - 1]} ended: {each.failure.message}")


class ExpiryPhase(FinalPhase):
    """A simulated application whose rooms are watched, read, used, finished or abandoned."""

    def __init__(self, world: World) -> None:
        super().__init__(world, "endings", SPACE)
        self._expiries = Expiries(world)

    def run(self) -> None:
        """Run the phase. Raises Violation."""
        world, (hall, *left) = self._world, WATCHED
        self._world.dismiss_workloads()
        world.observers[Observer.turned].append(self._expiries)
        self._deploy(SOURCE)
        viewer = _Viewer(world, VIEWER)
        viewer.start()
        for key in WATCHED:
            self._create(key)
            viewer.watch(key)
        for number in range(ROUNDS):
            self._create(f"idle{number}")
            self._ask(Kind.CREATE, f"finished{number}", b"{}")
            self._ask(Kind.SEND, f"finished{number}", msgspec.json.encode({"to": hall}), "finish")
            self._crash(self._source.choice((5.0, PERIOD_MS / 4)))
            if left and self._source.random() < 0.5:
                viewer.leave(left.pop())
        self._await(lambda: [f"{key} has not expired" for key in self._expiries.used_ms if key not in (hall, *left)])
        if (cheers := msgspec.json.decode(self._ask(Kind.READ, hall, b"").payload)["cheers"]) != ROUNDS:
            raise Violation("endings", f"{ROUNDS} documents sent a last message, but {cheers} arrived")
        for key in (hall, *left):
            viewer.leave(key)
        self._poll("polled")
        self._await(lambda: [f"{key} has not expired" for key in self._expiries.used_ms])
        world.marks["documents_expired"] += 1

    def _poll(self, key: str) -> None:
        """Keep a document for two periods with reads alone, which any replica may serve."""
        world = self._world
        self._create(key)
        consistency = self._source.choice((Consistency.LINEARIZABLE, Consistency.AT_LEAST))
        for _ in range(POLLS):
            self._expiries.used_ms[key] = world.now_ms
            replies: list[Reply] = []
            read = Operation(0, Kind.READ, SPACE, key, "reader@sim", consistency=consistency, epoch=1, index=1)
            UnaryCall(world, self._source, read, replies.append).start()
            self._succeeded(f"READ of {key}", replies)
            world.run_until(world.now_ms + 2 * PERIOD_MS / POLLS, lambda: False, PERIOD_MS)

    def _create(self, key: str) -> None:
        self._expiries.used_ms[key] = self._world.now_ms
        self._ask(Kind.CREATE, key, b"{}")
