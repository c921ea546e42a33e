"""Executes a fault schedule.

The desired state of the cluster is derived from the set of active faults. Faults can therefore overlap, and an empty set heals
the cluster.
"""

from __future__ import annotations

import math

import msgspec

from chaos.live.authored.findings import Findings
from chaos.live.authored.impact import ActiveFault, Instant, instants, nodes_named, resolve, without_effect
from chaos.live.authored.leader_tracker import LeaderTracker
from chaos.live.authored.record import Fault
from chaos.live.authored.schedule import LEADER, Schedule
from chaos.live.authored.tested_cluster import TestedCluster


class Injector:
    """A fault injector for a live chaos run, which starts and ends each scheduled fault at its planned time.

    While a fault is active, a delay postpones the rest of the schedule, so that faults last and overlap as planned.

    faults: the faults that affected a node or link. It is set when `run` returns.
    futile: a description of each other fault, with the cause.
    """

    def __init__(self, tested: TestedCluster, schedule: Schedule, leads: LeaderTracker, findings: Findings) -> None:
        self._tested = tested
        self._planned = schedule.faults
        self._leads = leads
        self._findings = findings
        self._on: dict[int, ActiveFault] = {}
        """The active faults, by index in the schedule."""
        self._begun: dict[int, ActiveFault] = {}
        self._records: dict[int, Fault] = {}
        self._causes: dict[int, str] = {}
        """Why each fault without an effect had none."""
        self.faults: list[Fault] = []
        self.futile: list[str] = []

    async def run(self) -> None:
        """Inject each fault on schedule, and heal all remaining faults when the run is over."""
        late_s = 0.0
        until_s = math.inf
        for instant in instants(self._planned):
            if not await self._findings.goes_on(instant.at_s + late_s - self._findings.now_s):
                until_s = instant.at_s
                break
            await self._apply(instant)
            late_s = self._findings.now_s - instant.at_s if self._on else 0.0

        await self._heal(list(self._on))
        self._count(until_s)

    async def _apply(self, instant: Instant) -> None:
        for number in instant.begins:
            if not self._tested.overlaps:
                await self._tested.healthy()
            if not self._findings.over.is_set():
                await self._begin(number)
        await self._heal([number for number in instant.ends if number in self._on])

    async def _begin(self, number: int) -> None:
        fault = self._planned[number]
        nodes = self._tested.nodes
        leaders = [node for node in nodes if node == self._leads.leader]
        if LEADER in fault.ends and not leaders:
            self._causes[number] = "no leader was known"
            return

        named = dict.fromkeys(name for end in nodes_named(fault, nodes, leaders) for name in end)
        self._records[number] = Fault(what=str(fault), nodes=list(named), began_s=self._findings.now_s)
        self._on[number] = self._begun[number] = resolve(fault, nodes, leaders)
        if number in await self._tested.fail(self._on):
            self._causes[number] = "it reached no node or connection"

    async def _heal(self, numbers: list[int]) -> None:
        for number in numbers:
            del self._on[number]
            self._records[number] = msgspec.structs.replace(self._records[number], ended_s=self._findings.now_s)
        if numbers:
            await self._tested.fail(self._on)

    def _count(self, until_s: float) -> None:
        """Sort the faults into `faults` and `futile`. `until_s` is the first time in the schedule that was not reached."""
        numbers = list(self._begun)
        serial = () if self._tested.overlaps else range(len(numbers))
        for place, cause in without_effect(list(self._begun.values()), until_s, serial).items():
            self._causes[numbers[place]] = cause
        if not self._findings.violations:
            missed = (number for number in range(len(self._planned)) if number not in self._begun)
            self._causes = dict.fromkeys(missed, "the run ended before it began") | self._causes

        self.faults = [record for number, record in self._records.items() if number not in self._causes]
        for number, cause in sorted(self._causes.items()):
            fault = self._planned[number]
            self.futile.append(f"`{fault}` at {fault.at_s:g} s had no effect: {cause}")
