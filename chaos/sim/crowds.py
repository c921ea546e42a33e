"""A workload of thousands of viewers of one document. In some seeds they arrive together at all gateways, during faults.

The viewers share a few real client sessions, so their watches are opened in a few frames, as in a reconnect storm. Some viewers
leave, and some client processes restart and reopen all their watches.

The `watches` checker verifies each viewer: its positions increase, its patches apply, and its final view matches the document.
"""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass
from typing import TYPE_CHECKING

from chaos.checkers.observer import Observer
from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import ScheduledOperation
from chaos.sim.clients import SessionClient
from chaos.sim.randomness import Streams
from chaos.sim.workload import Workload
from cluster.foundation.session.client import ClientSession
from cluster.foundation.session.client_events import Changed, WatchClosed, WatchEnded, WatchOpened
from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId

if TYPE_CHECKING:
    from chaos.sim.world import World
    from cluster.foundation.session.client_events import Answered, ArgumentsRefused

SHARE = 0.03
"""Share of seeds with this workload."""
NAME = ("ledger", "crowd")
FIRST_CLIENT = 100
"""The first client number of these sessions."""
CREDIT_BYTES = 1 << 20
"""Enough for a whole run. Viewers without credit are tested with the few clients of the workload."""
LOOK_MS = 50.0


@dataclass(frozen=True, slots=True)
class CrowdPlan:
    """The schedule for a mass audience: thousands of viewers of one document that share a few sessions.

    viewers: the total number of viewers.
    comes_ms: when they arrive.
    leaves_ms: for each session, when some of its viewers leave; 0 for never.
    returns_ms: for each session, when its client restarts with all its viewers; 0 for never.
    """

    viewers: int
    comes_ms: float
    leaves_ms: tuple[float, ...]
    returns_ms: tuple[float, ...]

    @property
    def sessions(self) -> int:
        return len(self.leaves_ms)


def draw_crowd(streams: Streams) -> CrowdPlan | None:
    """Generate the audience of a seed, if it has one."""
    source = streams.named("crowd")
    if source.random() >= SHARE:
        return None
    viewers, sessions, comes_ms = source.choice((1_000, 1_000, 2_000)), source.choice((3, 8, 20)), source.uniform(100, 1_500)

    def sometimes() -> float:
        return round(source.uniform(comes_ms, SAFETY_MS)) if source.random() < 0.25 else 0.0

    times = [(sometimes(), sometimes()) for _ in range(sessions)]
    return CrowdPlan(viewers, round(comes_ms), *zip(*times, strict=True))


@dataclass(slots=True)
class CrowdWorkload(Workload):
    """A generator of the writes to a document with thousands of viewers.

    It generates few writes, because each write fans out to all viewers.
    """

    def draw_shown(self) -> tuple[ScheduledOperation, ...]:
        """Generate the creation of a ledger and appends to it."""
        self._add(20.0, 0, Kind.CREATE, *NAME, payload=b'{"first":0}')
        at_ms, pace_ms = 100.0, self.source.choice((150.0, 400.0))
        while at_ms < SAFETY_MS:
            channel, payload = self._message(NAME[0])
            self._add(at_ms, self.source.randrange(self.clients), Kind.SEND, *NAME, channel, payload)
            at_ms += self.source.expovariate(1 / pace_ms)
        return tuple(self.work)


class CrowdSession(SessionClient):
    """A client session that holds many watches of the same document."""

    def __init__(self, world: World, number: int, viewers: int) -> None:
        super().__init__(world, FIRST_CLIENT + number)
        self._settings = dataclasses.replace(self._settings, watch_credit_bytes=CREDIT_BYTES)
        self.machine = ClientSession(self._make_session, self._source.random, self._settings)
        self._viewers = viewers
        self.open: dict[int, None] = {}

    def come(self) -> None:
        """Open all watches and then connect, so that they are all in the first frame."""
        self._watch()
        self.start()

    def _watch(self) -> None:
        for _ in range(self._viewers):
            self._ticket += 1
            self.open[self._ticket] = None
            self.world.watches.opened(self.name, self._ticket, NAME)
            self._step(WatchOpened(self._ticket, *NAME))

    def leave(self) -> None:
        """Close a third of the watches, one by one."""
        for watch in list(self.open)[::3]:
            del self.open[watch]
            self.world.watches.closed(self.name, watch)
            self._step(WatchClosed(watch))

    def restart(self) -> None:
        for watch in self.open:
            self.world.watches.closed(self.name, watch)
        self.open.clear()
        super().restart()
        self._watch()

    def _on_happened(self, happened: list[Answered | Changed | ArgumentsRefused | WatchEnded]) -> None:
        for each in happened:
            if type(each) is Changed:
                self.world.watches.changed(self.name, each.watch, each.delta)
            elif type(each) is WatchEnded:
                self.world.watch_ended(self.name, each.watch, each.failure)
                del self.open[each.watch]


class Crowd(Observer):
    """The driver of the workload in which thousands of viewers watch one document, if the scenario has it."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._plan = world.scenario.crowd
        self._sessions: list[CrowdSession] = []

    def begin(self) -> None:
        if self._plan is not None:
            self.world.after(self._plan.comes_ms, "call", self._come, self._plan)

    def _come(self, plan: CrowdPlan) -> None:
        world = self.world
        if NAME not in world.replicas.newest:
            world.after(LOOK_MS, "call", self._come, plan)  # the document is not there yet
            return
        world.note("crowd", f"{plan.viewers} viewers", f"come in {plan.sessions} sessions")
        for number in range(plan.sessions):
            session = CrowdSession(world, number, plan.viewers // plan.sessions)
            self._sessions.append(session)
            session.come()
            for at_ms, action in ((plan.leaves_ms[number], session.leave), (plan.returns_ms[number], session.restart)):
                if at_ms:
                    world.after(max(1.0, world.safety_ms(at_ms) - world.now_ms), "call", action)

    def elected(self, shard: ShardId) -> None:
        """Count a leader change that forces the viewers' watches to be reopened."""
        if self._sessions and shard == self.world.splits.shard_map.shard_of(*NAME):
            self.world.marks["crowds_moved"] += 1

    def finished(self) -> None:
        """Count a run whose viewers were all served."""
        if any(session.open for session in self._sessions):
            self.world.marks["crowds_served"] += 1
