"""Takes cron alarms through both daylight saving transitions, and crashes a node around each firing."""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from chaos import documents
from chaos.checkers.local_time import NIGHTS, has_fired
from chaos.sim.final_phase import FinalPhase
from chaos.sim.purges import allows_extra_phase
from chaos.sim.randomness import Streams
from cluster.foundation.session.operations import Kind

if TYPE_CHECKING:
    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

SHARE: Final = 0.05
SOURCE: Final = Path(documents.__file__).with_name("belfry.py")
HALF_HOUR: Final = timedelta(minutes=30)
SETTLING_MS: Final = 3_000.0
"""Heartbeat replies that are in flight during a skip report the old time, which leaders then use until the next round."""


def has_local_time(scenario: Scenario) -> bool:
    """Whether a run ends with this phase."""
    return allows_extra_phase(scenario) and Streams(scenario.seed).named("local time/whether").random() < SHARE


class LocalTime(FinalPhase):
    """A simulated application with a daily and an hourly schedule."""

    def __init__(self, world: World) -> None:
        super().__init__(world, "local time", "belfry")

    def run(self) -> None:
        """Run the phase. Raises Violation."""
        self._world.dismiss_workloads()
        for node in self._world.nodes.values():
            node.wall_jump_ms = 0.0  # a leader whose clock is hours ahead would rightly skip firings
        self._deploy(SOURCE)
        for night, firings in NIGHTS.items():
            self._skip_to(night)
            self._world.run_until(self._world.now_ms + SETTLING_MS)
            self._ask(Kind.CREATE, str(night.date()), b"{}")
            for half_hours in range(1, len(firings) + 1):
                self._skip_to(night + half_hours * HALF_HOUR)
                self._crash(20.0)
                self._await(partial(self._missing, night, half_hours))
        self._world.marks["clocks_changed"] += 1

    def _skip_to(self, moment: datetime) -> None:
        world = self._world
        world.pass_time(moment.timestamp() * 1000 - world.true_wall_ms)
        for node in world.running():
            node.wake()

    def _missing(self, night: datetime, half_hours: int) -> list[str]:
        rung = msgspec.json.decode(self._ask(Kind.READ, str(night.date()), b"").payload)["rung"]
        return [] if has_fired(night, half_hours, rung) else [f"only {rung} fired by {night + half_hours * HALF_HOUR}"]
