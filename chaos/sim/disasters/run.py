"""The phases of a disaster run that follow the warm-up."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable

from chaos.checkers.disasters.restores import check_restores
from chaos.checkers.violation import Violation
from chaos.plans.disasters import Scripted
from chaos.sim.disasters.composer import Composer
from chaos.sim.disasters.custody import RetiredCopies
from chaos.sim.disasters.episode_context import EpisodeContext
from chaos.sim.disasters.episodes import EPISODES
from chaos.sim.disasters.injector import LOOK_S, DisasterInjector
from chaos.sim.disasters.operator import DisasterOperator
from chaos.sim.disasters.traffic import KEYS, Traffic
from chaos.sim.disasters.world import DisasterWorld
from cluster.errors import DocumentFrozen, DocumentSuspended
from cluster.node.core.snapshot.history import IN_VAIN_PATIENCES

NOTICE_MS = 4_000.0
"""How long a disaster with `interrupts` set waits for the operator to start a repair. After that it occurs anyway."""


def run_disasters(world: DisasterWorld) -> None:
    """Run all phases. Raises Violation if a check fails."""
    for fault in world.scenario.faults:
        world.after(fault.start_ms, "begin", fault)
        if fault.end_ms > fault.start_ms:
            world.after(fault.end_ms, "end", fault)
    phases = world.loop.begin(_Phases(world).run())
    try:
        world.run_until(float("inf"), phases.done)
    finally:
        world.loop.end_now()


class _Phases:
    def __init__(self, world: DisasterWorld) -> None:
        self._world = world
        self._traffic = Traffic(world)
        self._operator = DisasterOperator(world, self._traffic.bundles)

    async def run(self) -> None:
        world, operator = self._world, self._operator
        strikes = DisasterInjector(world, self._traffic)
        if world.plan.busy:
            self._traffic.start()
        world.loop.begin(operator.watch())
        if world.plan.steps:
            await Composer(EpisodeContext(world, self._traffic, operator), operator, strikes).play(world.plan.steps)
            if not world.plan.checks_custody:
                check_restores(world)
            if not world.plan.repaired:
                return
            operator.present, operator.impatience = True, world.plan.impatience
        repairs = 0
        for place, disaster in enumerate(world.plan.disasters):
            if disaster.interrupts:
                await self._within(NOTICE_MS, lambda begun=repairs: operator.repairs > begun)  # type: ignore[misc]
            elif place:
                await self._repaired()
            await asyncio.sleep(disaster.after_ms / 1000)
            world.journals.preserved_ms.clear()
            await (self._play(disaster.episode) if isinstance(disaster, Scripted) else strikes.cause(disaster))
            repairs = operator.repairs
        await self._repaired()
        self._traffic.stop()
        await self._audit()
        if world.plan.checks_custody:
            await RetiredCopies(world).settle()
        else:
            world.targets.check()

    async def _play(self, episode: str) -> None:
        world, operator, traffic = self._world, self._operator, self._traffic
        world.note("episode", episode, "")
        world.marks["episodes"] += 1
        operator.present = traffic.changes = False
        operator.impatience = 0.0  # scripts wait for a recovery to finish, which an interrupted command may never report
        world.sites.keeps_leaders = True
        script = world.loop.begin(EPISODES[episode].script(EpisodeContext(world, traffic, operator)))
        if not await self._within(world.plan.repair_ms, script.done):
            what = f"the episode {episode} has not ended in {world.plan.repair_ms:.0f} ms: {operator.trouble}"
            raise world.owners.overlap() or Violation("repairs", what)
        operator.present = traffic.changes = True
        operator.impatience = world.plan.impatience
        world.sites.keeps_leaders = False

    async def _repaired(self) -> None:
        """Wait until `moot status` reports a healthy cluster and every document accepts commands."""
        world, operator = self._world, self._operator
        # A new replica is not a complete copy until it has found the history, or has searched for it in vain.
        search_ms = IN_VAIN_PATIENCES * world.scenario.limits.election_timeout_ms
        ends_ms, refused = world.now_ms + world.plan.repair_ms + search_ms, ""
        # Each manual move suspends the automatic repair of its shard, so a series of them could outlast any deadline.
        self._traffic.changes_until_ms = world.now_ms + world.plan.repair_ms / 2
        while True:
            since_ms = world.now_ms
            if not await self._within(ends_ms - since_ms, lambda since_ms=since_ms: operator.healthy_ms >= since_ms):  # type: ignore[misc]
                trouble = refused or operator.trouble
                what = f"the operator has followed `moot status` for {world.plan.repair_ms + search_ms:.0f} ms: {trouble}"
                raise world.owners.overlap() or Violation("repairs", what)
            refused = "; ".join(filter(None, await asyncio.gather(*map(self._probe, KEYS))))
            if not refused:
                world.note("repaired", "cluster", "")
                self._traffic.changes_until_ms = math.inf
                return

    async def _probe(self, key: str) -> str:
        """Return why a document rejects commands, or "" if it accepts them or is frozen after an isolation or aborts."""
        failure = (await self._traffic.send(key, "note", self._traffic.next_number())).failure
        if failure is None or (
            failure.reason in (DocumentFrozen.reason, DocumentSuspended.reason) and self._world.freezes_documents
        ):
            return ""
        return f"{key} accepts no commands: {failure.message}"

    async def _audit(self) -> None:
        """Wait for the messages and splits in flight, then check the final state."""
        world = self._world
        ends_ms, pause_s = world.now_ms + world.plan.repair_ms, 5 * LOOK_S
        while True:
            replies = await asyncio.gather(*map(self._traffic.read, KEYS))
            unread = [f"{key} cannot be read" for key, reply in zip(KEYS, replies, strict=True) if reply.failure is not None]
            violation = Violation("repairs", unread[0]) if unread else world.owners.unsettled() or world.journals.unsettled()
            if violation is None:
                return
            if world.now_ms > ends_ms:
                raise violation
            await asyncio.sleep(pause_s)
            pause_s *= 1.5

    async def _within(self, limit_ms: float, holds: Callable[[], bool]) -> bool:
        ends_ms = self._world.now_ms + limit_ms
        while not holds():
            if self._world.now_ms > ends_ms:
                return False
            await asyncio.sleep(LOOK_S)
        return True
