"""Executes a fault schedule.

The desired state of the cluster is derived from the set of active faults. Faults can therefore overlap, and an empty set heals
the cluster.
"""

from __future__ import annotations

import msgspec

from chaos.live.authored.findings import Findings
from chaos.live.authored.leader_tracker import LeaderTracker
from chaos.live.authored.links import ways_of
from chaos.live.authored.record import Fault
from chaos.live.authored.schedule import ALL, KINDS, LEADER, PlannedFault, Schedule
from chaos.live.authored.tested_cluster import ActiveFault, TestedCluster


class Injector:
    """A fault injector for a live chaos run, which starts and ends each scheduled fault at its planned time.

    faults: all faults injected so far.
    """

    def __init__(self, tested: TestedCluster, schedule: Schedule, leads: LeaderTracker, findings: Findings) -> None:
        self._tested = tested
        self._schedule = schedule
        self._leads = leads
        self._findings = findings
        self._on: dict[int, ActiveFault] = {}
        """The active faults, by index in `faults`."""
        self.faults: list[Fault] = []

    async def run(self) -> None:
        """Inject each fault on schedule, and heal all remaining faults when the run is over."""
        planned = self._schedule.faults
        begins = [(fault.at_s, False, number) for number, fault in enumerate(planned)]
        ends = [(fault.at_s + fault.for_s, True, number) for number, fault in enumerate(planned)]
        places: dict[int, int] = {}
        for at_s, is_end, number in sorted(begins + ends):
            if not await self._findings.goes_on(at_s - self._findings.now_s):
                break
            if is_end:
                self._end(places[number])
            else:
                await self._tested.ready_to_fail()
                if self._findings.over.is_set():
                    break
                places[number] = self._begin(planned[number])
            await self._tested.fail(self._on)
        for place in list(self._on):
            self._end(place)
        await self._tested.fail(self._on)

    def _begin(self, fault: PlannedFault) -> int:
        nodes = list(self._tested.nodes)
        named = {node: [node] for node in nodes} | {ALL: nodes, LEADER: [node for node in nodes if node == self._leads.leader]}
        ends = [named[name] for name in fault.ends]
        hit = dict.fromkeys(name for end in ends for name in end)
        self.faults.append(Fault(what=str(fault), nodes=list(hit), began_s=self._findings.now_s))
        place = len(self.faults) - 1
        on_network = KINDS[fault.kind].on_network
        ways = ways_of(ends, nodes) if on_network else frozenset()
        self._on[place] = ActiveFault(fault, frozenset() if on_network else frozenset(hit), ways)
        return place

    def _end(self, place: int) -> None:
        del self._on[place]
        self.faults[place] = msgspec.structs.replace(self.faults[place], ended_s=self._findings.now_s)
