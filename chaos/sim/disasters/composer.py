"""Performs the steps of a composed run: small actions in random order, on an otherwise idle cluster."""

from __future__ import annotations

import asyncio
import math
import random
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial

from chaos.checkers.disasters.restores import check_retention
from chaos.checkers.violation import Violation
from chaos.plans.disasters import Action, Step
from chaos.plans.journal import SPACE
from chaos.sim import uploading
from chaos.sim.disasters.archive_episodes import hang_picture
from chaos.sim.disasters.custody import RetiredCopies
from chaos.sim.disasters.episode_context import RETRY_S, EpisodeContext
from chaos.sim.disasters.injector import DisasterInjector, until
from chaos.sim.disasters.operator import DisasterOperator, Interrupted
from chaos.sim.disasters.stops import ReplicaStopper
from chaos.sim.disasters.traffic import KEYS
from chaos.sim.world import SPACES
from cluster.errors import ClusterError, NodeAlive
from cluster.ids import SYSTEM_SHARD, NodeId
from cluster.shard.archive.names import BASES, LOGS
from cluster.shard.map.hashing import key_hash
from cluster.shard.replica import ShardReplica
from cluster.tools.admin.recovery import RecoveryInterrupted

STEP_S = 2.0
RECOVERY_S = 8.0
"""The time limits of a step. Earlier steps may have made it impossible."""
WATCH_S = 0.004
"""The polling interval for the states that a recovery passes through."""
BURST_COMMANDS = 12
_RECOVERIES = (Action.RECOVER, Action.INTERRUPT, Action.LOSE_SOURCE)
_HASHES = sorted(key_hash(SPACE, key) for key in KEYS)


class Composer:
    """The interpreter of steps. It chooses each step's shard or node from the cluster's current state."""

    def __init__(self, stage: EpisodeContext, operator: DisasterOperator, strikes: DisasterInjector) -> None:
        self._stage = stage
        self._world = stage.world
        self._machines = stage.world.machines
        self._operator = operator
        self._strikes = strikes
        self._stops = stops = ReplicaStopper(stage)
        self._lost: list[NodeId] = []
        """The destroyed nodes that no recovery has removed yet."""
        self._stalled: set[NodeId] = set()
        """The nodes that drop command history, log entries or files."""
        copies = RetiredCopies(stage.world)
        self._actions: dict[Action, Callable[[random.Random], Awaitable[object]]] = {
            Action.WRITE: self._write,
            Action.PAY: self._pay,
            Action.BURST: self._burst,
            Action.DEPLOY: lambda _: stage.traffic.deploy(),
            Action.WAIT: lambda _: stage.housekeep(),
            Action.SPLIT: self._split,
            Action.MOVE: self._move,
            Action.ELECT: self._elect,
            Action.CUT_OFF: self._cut_off,
            Action.HOLD: self._hold,
            Action.RELEASE: self._release,
            Action.DESTROY: self._destroy,
            Action.RECOVER: self._recover,
            Action.JOIN: self._join,
            Action.RETAIN: self._retain,
            Action.RESTORE: self._restore,
            Action.HALT: partial(self._stop, stops.halt),
            Action.CORRUPT_LOG: partial(self._stop, stops.corrupt_log),
            Action.CORRUPT_DOCUMENT: partial(self._stop, stops.corrupt_document),
            Action.CORRUPT_SYSTEM: self._corrupt_system,
            Action.RESTART: self._restart,
            Action.STRAND: self._strand,
            Action.INTERRUPT: self._interrupt,
            Action.LOSE_SOURCE: self._lose_source,
            Action.RECONNECT: self._reconnect,
            Action.STALL_HISTORY: self._stall_history,
            Action.STALL_LOG: self._stall_log,
            Action.STALL_FILE: self._stall_file,
            Action.LOSE_NODE: self._lose_node,
            Action.GIVE_UP: copies.give_up,
            Action.KEEP: copies.keep,
        }

    async def play(self, steps: tuple[Step, ...]) -> None:
        """Perform the steps without the operator, and then end all partitions and stalls."""
        world, stage = self._world, self._stage
        await stage.write()
        await asyncio.wait([world.loop.begin(stage.complete_archive())], timeout=RECOVERY_S)
        if not world.archives.was_complete:
            raise Violation("repairs", f"a new cluster does not complete its archive: {self._operator.trouble}")
        for step in steps:
            world.note("step", step.action.name.lower(), "")
            task = world.loop.begin(self._perform(step))
            await asyncio.wait([task], timeout=RECOVERY_S if step.action in _RECOVERIES else STEP_S)
            task.cancel()
        stage.end_partitions()
        stage.resume_uploads(*world.names)
        self._stops.allow_rebuilds()
        stage.restart(*sorted(self._stalled))

    async def _perform(self, step: Step) -> None:
        try:
            await self._actions[step.action](random.Random(step.seed))
        except (ClusterError, Interrupted, RecoveryInterrupted) as error:
            self._world.note("step", "fails", f"{type(error).__name__}: {error}")
        else:
            self._world.marks[step.action.mark] += 1

    @property
    def _reachable(self) -> list[NodeId]:
        return [node.name for node in self._machines.existing if node.up and node.name not in self._stage.traffic.avoided]

    @property
    def _replicas(self) -> list[ShardReplica]:
        return [each for name in self._reachable for each in self._world.nodes[name].core.replicas.values()]

    async def _leaders(self) -> list[ShardReplica]:
        """Wait until some shard with documents is served, and return the leaders of those that are."""

        def leaders() -> list[ShardReplica]:
            return [each for each in self._replicas if each.serves and each.id != SYSTEM_SHARD]

        await until(lambda: bool(leaders()))
        return leaders()

    # -- clients -----------------------------------------------------------------------------------------------------

    async def _write(self, source: random.Random) -> None:
        await self._stage.write(source.sample(KEYS, source.choice((3, len(KEYS)))))
        await asyncio.sleep(source.choice((0.0, 0.2)))

    async def _pay(self, source: random.Random) -> None:
        traffic = self._stage.traffic
        for _ in range(3):
            payer, payee = source.sample(KEYS, 2)
            await traffic.send(payer, "pay", traffic.next_number(), payee=payee)

    async def _burst(self, source: random.Random) -> None:
        await self._stage.write([source.choice(KEYS)], times=BURST_COMMANDS)
        await self._stage.housekeep()

    # -- shards ------------------------------------------------------------------------------------------------------

    async def _split(self, source: random.Random) -> None:
        """Split between two documents. There are few such places, so a lost split is often repeated at the same hash."""
        ranges = [(each.id, *each.cache.interval) for each in await self._leaders()]
        if places := [(shard, at) for shard, start, end in ranges for at in _HASHES[1:] if start < at < end]:
            shard, at = source.choice(places)
            child = await self._stage.split(shard, at)
            self._world.note("split", f"shard {shard}", f"shard {child} starts at {at:08x}")
            # A child that stays with its parent shares its log objects and its fate.
            for separate in (self._move_replica, self._transfer):
                if source.random() < 0.6:
                    await separate((await self._stage.leader(child)).core.replicas[child], source)

    async def _move(self, source: random.Random) -> None:
        await self._move_replica(source.choice(await self._leaders()), source)

    async def _move_replica(self, leader: ShardReplica, source: random.Random) -> None:
        if others := [name for name in self._reachable if name not in _holders(leader)]:
            await self._stage.move(leader.id, source.choice(_holders(leader)), source.choice(others))

    async def _elect(self, source: random.Random) -> None:
        await self._transfer(source.choice(await self._leaders()), source)

    async def _transfer(self, leader: ShardReplica, source: random.Random) -> None:
        if followers := [name for name in _holders(leader) if name in self._reachable and name != leader.node]:
            await self._stage.elect(leader.id, source.choice(followers))

    # -- faults ------------------------------------------------------------------------------------------------------

    async def _cut_off(self, source: random.Random) -> None:
        holders = [name for name in _holders(source.choice(await self._leaders())) if name in self._reachable]
        if len(holders) > 2 and not self._stage.traffic.avoided:
            self._stage.partition(source.choice(holders))

    async def _reconnect(self, source: random.Random) -> None:
        self._stage.end_partitions()
        await self._stage.housekeep()

    async def _stall_history(self, source: random.Random) -> None:
        for name in self._reachable:
            self._stage.ignore_history(name)
            self._stalled.add(name)

    async def _stall_log(self, source: random.Random) -> None:
        leader = source.choice(await self._leaders())
        name = source.choice([each for each in _holders(leader) if each != leader.node])
        self._stage.ignore_entries(name, leader.id, after=leader.raft.last_index)
        self._stage.ignore_snapshots(name)
        self._stalled.add(name)

    async def _stall_file(self, source: random.Random) -> None:
        leader = source.choice(await self._leaders())
        name = source.choice([each for each in _holders(leader) if each != leader.node])
        self._stage.ignore_files(name)
        self._stalled.add(name)
        await self._stage.traffic.deploy_space(uploading.SPACE, SPACES[uploading.SPACE])
        await hang_picture(self._stage)

    async def _lose_node(self, source: random.Random) -> None:
        holders = [name for name in _holders(source.choice(await self._leaders())) if name in self._reachable]
        self._lose([source.choice(holders)])

    async def _hold(self, source: random.Random) -> None:
        if replicas := self._replicas:
            chosen = source.choice([each for each in replicas if each.leads] or replicas)
            names = source.choice(([chosen.node], self._world.names))
            prefix = source.choice(("", "", LOGS, LOGS, BASES, f"{BASES}{chosen.id:05}"))
            self._world.note("held", ",".join(names), f"{prefix}*")
            self._stage.stall_uploads(*names, prefix=prefix)

    async def _release(self, source: random.Random) -> None:
        self._stage.resume_uploads(*[name for name in self._world.names if source.random() < 0.7])
        await self._stage.ship()

    async def _destroy(self, source: random.Random) -> None:
        holders = [name for name in _holders(source.choice(await self._leaders())) if name in self._reachable]
        if self._stops.last_node in holders and source.random() < 0.9:
            holders = [name for name in holders if name != self._stops.last_node]
        count = min(source.choice((2, 3)), len(holders), len(self._machines.existing) - 1)
        self._lose(source.sample(holders, count))

    async def _strand(self, source: random.Random) -> None:
        """Leave several survivors without a quorum, so that a recovery makes reserves of all but one."""
        shard = source.choice(await self._leaders()).id
        await self._stage.demote_followers(shard)
        self._lose([(await self._stage.leader(shard)).name])

    def _lose(self, victims: list[NodeId]) -> None:
        if self._strikes.is_repairable([node for node in self._machines.existing if node.name not in victims]):
            self._stage.destroy(*victims)
            self._lost += victims

    async def _stop(self, fault: Callable[[ShardReplica, random.Random], Awaitable[None]], source: random.Random) -> None:
        replicas = [each for each in self._replicas if each.id != SYSTEM_SHARD and each.raft.configuration.voters]
        # Faults on several nodes would leave no quorum for the later steps.
        if replicas := [each for each in replicas if each.node == self._stops.last_node] or replicas:
            await fault(source.choice(replicas), source)

    async def _corrupt_system(self, source: random.Random) -> None:
        replicas = [each for each in self._replicas if each.id == SYSTEM_SHARD and each.raft.configuration.voters]
        if replicas and self._strikes.is_repairable([]):  # this may become the last copy
            fault = self._stops.corrupt_log if source.random() < 0.75 else self._stops.corrupt_document
            await fault(source.choice(replicas), source)

    async def _restart(self, source: random.Random) -> None:
        if source.random() < 0.6:
            self._stops.remove_causes()
        if names := [each.node for each in self._replicas if each.health.halted] or self._reachable:
            self._stage.restart(source.choice(names))

    # -- the operator ------------------------------------------------------------------------------------------------

    async def _recover(self, source: random.Random) -> None:
        self._operator.impatience = source.choice((0.0, 0.0, 0.3))
        self._stage.end_partitions()
        completed = self._world.marks["recoveries"]
        while self._lost and self._machines.existing:
            await asyncio.sleep(RETRY_S)
            with suppress(NodeAlive):
                if not await self._operator.recover_anyway(",".join(self._lost)):
                    return
            if self._world.marks["recoveries"] > completed:  # otherwise the operator has only restarted a node
                self._lost.clear()

    async def _interrupt(self, source: random.Random) -> None:
        steps = self._operator.recovery_steps + source.randint(1, 6)
        with self._recovering(source) as command:
            await until(lambda: command.done() or self._operator.recovery_steps >= steps, every_s=WATCH_S)
            await asyncio.sleep(source.uniform(0.0, 0.03))
            if source.random() < 0.5:
                await self._restart(source)
                await asyncio.wait([command])

    async def _lose_source(self, source: random.Random) -> None:
        def sources() -> list[NodeId]:
            return [
                each.node
                for name in self._reachable
                for shard in sorted(self._world.nodes[name].core.replica_set.recovery.reserved)
                for each in self._replicas
                if each.id == shard and each.node != name and each.leads
            ]

        with self._recovering(source) as command:
            await until(lambda: command.done() or bool(sources()), every_s=WATCH_S)
            with suppress(TimeoutError):
                await asyncio.wait_for(until(lambda: bool(sources()), every_s=WATCH_S), RETRY_S)
        if found := sources():
            self._lose([source.choice(found)])
            self._world.marks["sources_lost"] += 1

    @contextmanager
    def _recovering(self, source: random.Random) -> Iterator[asyncio.Task[None]]:
        """Run a recovery in the background, and interrupt it on exit."""
        command = self._world.loop.begin(self._perform(Step(Action.RECOVER, source.getrandbits(32))))
        try:
            yield command
        finally:
            command.cancel()

    async def _join(self, source: random.Random) -> None:
        while not self._lost and self._machines.existing and await self._operator.add_node():  # noqa: ASYNC110
            await asyncio.sleep(RETRY_S)

    async def _retain(self, source: random.Random) -> None:
        check_retention(self._world, (await self._stage.leader(SYSTEM_SHARD)).core)

    async def _restore(self, source: random.Random) -> None:
        if self._strikes.is_repairable([]):
            self._stage.destroy_all()
            self._lost.clear()
            at_ms = source.choice((math.inf, self._world.true_wall_ms - source.randrange(5_000)))
            self._operator.restore(at_ms, latest=source.random() < 0.3)


def _holders(replica: ShardReplica) -> list[NodeId]:
    return [node for _, node in replica.raft.configuration.places]
