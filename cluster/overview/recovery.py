"""The procedure of `moot shards recover`: surveys the nodes, makes the plan, and carries it out step by step.

`cluster.placement.recovery` explains the steps and their order. After an interruption the same command continues.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any, Final

from cluster.errors import ArchiveDamaged, ClusterError, StaleConfiguration
from cluster.ids import NodeId, ShardId
from cluster.overview.calls import Place, ask_all, ask_one
from cluster.overview.gateways import gateways
from cluster.overview.recovery_messages import fields_of, survey_of
from cluster.overview.words import numbers
from cluster.placement.recovery import RecoveryPlan, ShardRecovery, plan_recovery
from cluster.restore.catalog import Archive, Catalog, read_catalog
from cluster.restore.past import Stretch
from cluster.restore.survivors import newer_entries, portions

STEP_TIMEOUT_S: Final = 60.0
AT_ONCE_MAX: Final = 32
"""How many shards are recovered concurrently."""
PLANS_MAX: Final = 4
"""How often the plan is made again for what is left to do."""


class RecoveryInterrupted(Exception):
    """A recovery has begun and is not complete. state: what that means for the cluster. reason: that of the cause."""

    def __init__(self, message: str, state: str, reason: str) -> None:
        super().__init__(message)
        self.message = message
        self.state = state
        self.reason = reason


class Recovery:
    """One run of the command. only: the shards to recover; empty for all that need it."""

    def __init__(self, addresses: Sequence[Place], lost: frozenset[NodeId], only: frozenset[ShardId], reason: str) -> None:
        self._addresses = addresses
        self._lost = lost
        self._only = only
        self._reason = reason
        self._survivors: dict[str, Place] = {}
        """By node id, the nodes that answered and are not lost."""
        self._archive: tuple[Archive, Catalog] | None = None
        self._done: Callable[[str], None] = lambda step: None
        self.archives = False
        """Whether the cluster has an archive."""
        self.cluster = ""

    async def plan(self) -> RecoveryPlan:
        """Make the plan from the answers of all nodes. Raises what `plan_recovery` raises."""
        places = await gateways(self._addresses)
        answers = await ask_all(places, "SurveyReplicas", lost=sorted(self._lost))
        surveys = [survey_of(answer) for answer in answers.values() if not isinstance(answer, ClusterError)]
        self._survivors = {survey.node: places[survey.node] for survey in surveys if survey.node not in self._lost}
        plan = plan_recovery(surveys, self._lost, self._only)
        if not self.cluster:
            status = await ask_one(next(iter(self._survivors.values())), "GetStatus")
            self.cluster, self.archives = status.cluster_id, status.HasField("archive")
        return plan

    def read_archive(self, archive: Archive, *, whole: bool = False) -> None:
        """Find out what the archive has: in the newest days, or in all. Raises Unavailable."""
        self._archive = archive, read_catalog(archive, whole=whole)

    def newer(self, plan: RecoveryPlan) -> dict[ShardId, list[Stretch]]:
        """What the archive has, and no survivor, by shard. Raises ArchiveDamaged and Unavailable."""
        if self._archive is None:
            return {}
        try:
            found = {each.shard: newer_entries(*self._archive, each) for each in plan.shards}
        except ArchiveDamaged:
            if self._archive[1].whole:
                raise
            self.read_archive(self._archive[0], whole=True)  # a shard may have been idle since older days
            return self.newer(plan)
        return {shard: stretches for shard, stretches in found.items() if stretches}

    async def carry_out(self, plan: RecoveryPlan, on_step: Callable[[str], None]) -> RecoveryPlan:
        """Carry out the plan, then look for further shards and recover them too. Raises RecoveryInterrupted.

        There may be further shards because a recovered shard may finish a split, and the new shard lacks the same voters.
        """
        self._done = on_step
        done: tuple[ShardRecovery, ...] = ()
        for _ in range(PLANS_MAX):
            try:
                await self._carry_out(plan)
                done += plan.shards
                if self._only:  # these shards have their quorum now, so a new plan for them would be refused
                    return plan
            except StaleConfiguration:
                pass  # a log has grown since the plan was made
            plan = await self.plan()
            if plan.done:
                return replace(plan, shards=done)
        lacking = numbers([each.shard for each in plan.shards])
        raise RecoveryInterrupted(f"shards still lack their majority: {lacking}", "the others go on", "NOT_DONE")

    async def _carry_out(self, plan: RecoveryPlan) -> None:
        begun = plan.barred
        try:
            for name, address in self._survivors.items():
                await self._step(address, "BarNodes", f"{name} takes nothing from them any more", lost=plan.lost)
                begun = True
            if newer := self.newer(plan):
                for each in plan.shards:
                    await self._bring_back(each, newer.get(each.shard, []))
                raise StaleConfiguration("the logs are longer now")
            system = [each for each in plan.shards if not each.shard]
            await self._go_on(system)
            fields = [fields_of(each) for each in (plan.unrecorded, *plan.shards) if each is not None]
            any_address = next(iter(self._survivors.values()))
            unreported = [{"shard_id": each.shard, "start": each.start} for each in plan.unreported]
            record = {"lost": plan.lost, "reason": self._reason, "shards": fields, "dead": plan.dead, "unreported": unreported}
            await self._step(any_address, "RecordRecovery", "the cluster has removed them", **record)
            await self._go_on(each for each in plan.shards if each.shard)
        except StaleConfiguration:
            raise
        except ClusterError as error:
            if not begun:
                raise
            state = "the recovery stands half way, and the lost nodes cannot come back any more"
            raise RecoveryInterrupted(error.message, state, error.reason) from None

    async def _bring_back(self, each: ShardRecovery, stretches: list[Stretch]) -> None:
        """Have the survivor of a shard append what the archive has."""
        assert self._archive is not None, "it has something"
        for portion in portions(self._archive[0], stretches):
            entries = {"first_index": portion.first_index, "term": portion.term, "payloads": portion.payloads}
            fields = {"shard_id": each.shard, "recovered": each.recovered, **entries}
            await ask_one(self._survivors[each.source], "AppendArchived", timeout_s=STEP_TIMEOUT_S, **fields)
        if stretches:
            self._done(f"shard {each.shard} has the entries up to {stretches[-1].last} from the archive")

    async def _go_on(self, shards: Iterable[ShardRecovery]) -> None:
        room = asyncio.Semaphore(AT_ONCE_MAX)

        async def one(each: ShardRecovery) -> None:
            async with room:
                what = f"shard {each.shard} goes on from {each.source}"
                await self._step(self._survivors[each.source], "RecoverShard", what, recovery=fields_of(each))

        await asyncio.gather(*map(one, shards))

    async def _step(self, address: Place, method: str, what: str, **fields: Any) -> None:
        await ask_one(address, method, timeout_s=STEP_TIMEOUT_S, **fields)
        self._done(what)
