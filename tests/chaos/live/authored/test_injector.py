"""Tests for the injector of a live chaos run: which faults it counts. The cluster and the clock are simulated."""

from __future__ import annotations

from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

from chaos.live.authored.findings import Findings
from chaos.live.authored.impact import ActiveFault
from chaos.live.authored.injector import Injector
from chaos.live.authored.schedule import PlannedFault, Schedule

SECONDS = 10


class Clock(Findings):
    now_s = 0.0

    async def goes_on(self, for_s: float) -> bool:
        self.now_s += max(0.0, for_s)
        if self.now_s >= SECONDS:
            self.over.set()
        return not self.over.is_set()


async def injected(*faults: PlannedFault, leader: str = "n1", takes_s: float = 0.0, missed: tuple[int, ...] = ()) -> Injector:
    """Run a schedule against a cluster that takes `takes_s` for each change, and misses some faults."""
    clock = Clock()

    async def fail(on: Mapping[int, ActiveFault]) -> tuple[int, ...]:
        clock.now_s += takes_s
        return missed

    tested: Any = SimpleNamespace(nodes=["n1", "n2", "n3"], overlaps=True, fail=fail)
    injector = Injector(tested, Schedule(seconds=SECONDS, faults=[*faults]), SimpleNamespace(leader=leader), clock)
    await injector.run()
    return injector


async def test_a_fault_on_a_leader_that_is_down_does_not_count() -> None:
    faults = PlannedFault(at_s=1, for_s=3, kill="n1"), PlannedFault(at_s=2, for_s=1, pause="leader")
    injector = await injected(*faults)
    assert [fault.what for fault in injector.faults] == ["kill n1"]
    assert injector.futile == ["`pause leader` at 2 s had no effect: it is masked by `kill n1` at 1 s"]

    injector = await injected(*faults, leader="n2")
    assert ([fault.nodes for fault in injector.faults], injector.futile) == ([["n1"], ["n2"]], [])


async def test_a_fault_without_a_target_does_not_count() -> None:
    fault = PlannedFault(at_s=1, for_s=1, cut="leader > n1")
    for options, cause in (
        ({"leader": ""}, "no leader was known"),
        ({"leader": "n1"}, "its target includes no link between two nodes"),
        ({"leader": "n2", "missed": (0,)}, "it reached no node or connection"),
    ):
        injector = await injected(fault, **options)
        assert (injector.faults, injector.futile) == ([], [f"`cut leader > n1` at 1 s had no effect: {cause}"])


async def test_a_late_fault_lasts_as_long_as_planned_or_is_reported() -> None:
    faults = PlannedFault(at_s=1, kill="n1"), PlannedFault(at_s=2, for_s=1, cut="n2"), PlannedFault(at_s=9, kill="n3")
    injector = await injected(*faults, takes_s=2)
    assert [(fault.what, fault.began_s, fault.ended_s) for fault in injector.faults] == [("kill n1", 1, 3), ("cut n2", 5, 8)]
    assert injector.futile == ["`kill n3` at 9 s had no effect: the run ended before it began"]
