"""Injects the random disasters of a run."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from chaos.plans.disasters import (
    ArchiveExchanged,
    Blow,
    Change,
    CommandHalts,
    CommandRunsAway,
    Disaster,
    EverythingLost,
    MajorityLost,
    OnlyVoterLost,
    SourceLost,
)
from chaos.plans.faults import Link
from chaos.plans.journal import SPACE
from chaos.sim.disasters.traffic import KEYS, Traffic
from chaos.sim.disasters.world import Halt
from chaos.sim.network import SILENCE_MS
from cluster.errors import ClusterError, StorageDamaged
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core.node_core import NodeCore
from cluster.shard.archive.names import BASES, PACKS
from cluster.shard.replica import ShardReplica

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld
    from chaos.sim.node import SimulatedNode

LOOK_S = 0.05
HALT_S = 0.6
AWAY_S = 1.5
ELECTION_S = 0.8
CHANGES_S = 6.0
RESHIPPING_S = 4.0
RECOVERY_S = 12.0
STORE_FAILS_EARLIER_MS = 400.0


class DisasterInjector:
    """The injector of random disasters. It adapts each to the cluster's current state, and skips any that would be
    unrecoverable.
    """

    def __init__(self, world: DisasterWorld, traffic: Traffic) -> None:
        self._world = world
        self._machines = world.machines
        self._traffic = traffic
        self._source = world.streams.named("disasters/episodes")

    async def cause(self, disaster: Disaster) -> None:
        """Inject a disaster, and return once it has occurred."""
        self._world.note("disaster", type(disaster).__name__, str(disaster))
        if isinstance(disaster, MajorityLost):
            self._traffic.changes = not disaster.missed
            await self._lose_majority(disaster)
            self._traffic.changes = True
        elif isinstance(disaster, SourceLost):
            await self._lose_source(disaster)
        elif isinstance(disaster, OnlyVoterLost):
            await self._lose_only_voter(disaster)
        elif isinstance(disaster, CommandHalts):
            await self._halt(disaster)
        elif isinstance(disaster, CommandRunsAway):
            await self._run_away(disaster)
        elif isinstance(disaster, ArchiveExchanged):
            await self._exchange_archive(disaster)
        else:
            assert isinstance(disaster, EverythingLost)
            await self._lose_everything(disaster)

    async def _lose_majority(self, disaster: MajorityLost) -> None:
        world, source = self._world, self._source
        await asyncio.sleep(ELECTION_S if disaster.missed else 0.0)  # let a change in progress finish
        replicas = [each for each in self._replicas() if each.id != SYSTEM_SHARD and each.raft.configuration.voters]
        if not replicas:
            return
        chosen = source.choice(replicas)
        survivor = world.nodes[chosen.node]
        links = links_of(survivor.name, [node.name for node in self._machines.existing])
        for link in links if disaster.behind_ms else ():
            world.network.cut(link, SILENCE_MS)
        await asyncio.sleep(max(0.0, disaster.behind_ms - STORE_FAILS_EARLIER_MS) / 1000)
        voters = [node for _, node in chosen.raft.configuration.places]
        try:
            await asyncio.wait_for(self._change(disaster.missed, chosen, voters), CHANGES_S)
        except (ClusterError, TimeoutError) as error:
            world.note("unchanged", f"shard {chosen.id}", repr(error))
        self._fail_store(disaster.store_away_ms)
        self._fail_store(disaster.store_away_ms + disaster.bases_slow_ms, BASES)
        await asyncio.sleep(min(disaster.behind_ms, STORE_FAILS_EARLIER_MS) / 1000)
        others = [node for node in self._machines.existing if node is not survivor]
        source.shuffle(others)
        others.sort(key=lambda node: node.name not in voters)
        victims = others[: 2 + disaster.more]
        if disaster.silences and len(victims) > 1 and victims[0].up:
            victims.pop(0).ask(lambda core, now_ms: silence(core, chosen.id, now_ms))
        if victims and self.is_repairable([node for node in self._machines.existing if node not in victims]):
            self._machines.destroy(victims)
            world.marks["majorities_lost"] += 1
            if disaster.returns:
                world.loop.begin(self._return(victims[0]))
        for link in links if disaster.behind_ms else ():
            world.network.break_off(world.network.links[link])  # frames that the partition held back are lost too
            world.network.mend(link)

    async def _lose_source(self, disaster: SourceLost) -> None:
        forked = self._world.growth.forked
        earlier = set(forked)

        def shipping() -> set[ShardId]:
            return {key[0] for key, count in forked.items() if key not in earlier and key[0] and count >= disaster.objects}

        with suppress(TimeoutError):
            await asyncio.wait_for(until(lambda: bool(shipping()), every_s=0.002), RESHIPPING_S)
        existing = self._machines.existing
        sources = [each.node for each in self._replicas() if each.id in shipping() and each.leads][:1]
        victims = [node for node in existing if node.name in sources or not disaster.alone]
        if sources and self.is_repairable([node for node in existing if node not in victims]):
            self._machines.destroy(victims)
            self._world.marks["sources_lost"] += 1

    async def _lose_only_voter(self, disaster: OnlyVoterLost) -> None:
        def victims() -> list[SimulatedNode]:
            recovered = [each for each in self._replicas() if each.id != SYSTEM_SHARD and each.raft.configuration.lineage.forks]
            alone = {each.node for each in recovered if each.leads and len(each.raft.configuration.voters) == 1}
            existing = self._machines.existing
            return [
                each
                for each in existing
                if each.name in alone and self.is_repairable([node for node in existing if node is not each], reserves=True)
            ]

        with suppress(TimeoutError):
            await asyncio.wait_for(until(lambda: bool(victims())), RECOVERY_S)
        await asyncio.sleep(disaster.patience_ms / 1000)
        if found := victims():
            self._machines.destroy([self._source.choice(found)])
            self._world.marks["only_voters_lost"] += 1

    async def _change(self, changes: tuple[Change, ...], behind: ShardReplica, voters: list[NodeId]) -> None:
        """Change a shard while one of its replicas is partitioned. Raises ClusterError if a change fails."""
        traffic, names = self._traffic, [node.name for node in self._machines.existing]
        places = [place for name, place in zip(names, self._machines.routes, strict=True) if name != behind.node]
        unused = [name for name in names if name not in voters]
        if not changes or not places:
            return
        await asyncio.sleep(ELECTION_S)
        if Change.REPLACED in changes and Change.CHILD_MOVED not in changes and unused:
            await traffic.move(places[0], behind.id, behind.node, unused[0])
        if Change.SPLIT in changes:
            child = await traffic.split(places[0], behind.id, traffic.near_middle(behind.cache.interval))
            await until(lambda: any(each.id == child and each.serves for each in self._replicas()))
            await asyncio.sleep(ELECTION_S)
            for leaving, joining in (
                zip(sorted(voters, key=lambda name: name != behind.node), unused, strict=False)
                if Change.CHILD_MOVED in changes
                else ()
            ):
                await traffic.move(places[0], child, leaving, joining)
        if Change.DEPLOYED in changes:
            await traffic.deploy()
            await asyncio.gather(*[traffic.send(key, "note", traffic.next_number()) for key in KEYS])

    async def _return(self, node: SimulatedNode) -> None:
        """Restart a destroyed machine once the cluster has removed it. The machine must not rejoin."""
        cluster = self._machines.cluster

        def removed() -> bool:
            known = [each.core.metadata.current.nodes for each in self._machines.existing if each.up]
            return bool(known) and all(any(each.node == node.name and not each.belongs for each in nodes) for nodes in known)

        await until(removed)
        if self._machines.cluster == cluster:
            self._machines.revive(node)
            self._world.marks["lost_nodes_returned"] += 1

    async def _halt(self, disaster: CommandHalts) -> None:
        world, traffic = self._world, self._traffic
        key, number = self._source.choice(KEYS), traffic.next_number()
        holders = [
            replica.node for replica in self._replicas() if replica.id != SYSTEM_SHARD and replica.cache.owns(SPACE, key)
        ]
        weak = None if disaster.replicas is None else self._source.sample(holders, min(disaster.replicas, len(holders)))
        world.halts[number] = Halt(None if weak is None else frozenset(weak), crashes=disaster.crashes)
        # The commands before it may share its entry.
        for _ in range(3):
            world.loop.begin(traffic.send(key, "note", traffic.next_number()))
        world.loop.begin(traffic.send(key, "halt", number))
        world.marks["commands_halting"] += 1
        await asyncio.sleep(HALT_S)
        if disaster.restarts:
            self._restart_halted(holders)
            await asyncio.sleep(HALT_S)
        if disaster.passes:
            world.halts[number] = Halt(frozenset(), crashes=False)
            self._restart_halted(holders)

    async def _run_away(self, disaster: CommandRunsAway) -> None:
        world, traffic, key = self._world, self._traffic, self._source.choice(KEYS)

        def holders() -> list[NodeId]:
            replicas = [each for each in self._replicas() if each.id != SYSTEM_SHARD and each.cache.owns(SPACE, key)]
            return [each.node for each in sorted(replicas, key=lambda each: not each.leads)]

        for _ in range(disaster.times):
            number = traffic.next_number()
            world.runaways[number] = dict(zip(holders(), disaster.needs, strict=False))
            world.loop.begin(traffic.send(key, "note", traffic.next_number()))
            world.loop.begin(traffic.send(key, "halt", number))
        for delay_ms, blow, hits_leader in disaster.blows:
            await asyncio.sleep(delay_ms / 1000)
            if names := holders():
                world.loop.begin(self.hit(world.nodes[names[0] if hits_leader else self._source.choice(names)], blow))
        await asyncio.sleep(HALT_S + AWAY_S)

    async def hit(self, node: SimulatedNode, blow: Blow) -> None:
        """Inject a fault into one node. Unless it destroys the machine, the fault ends by itself."""
        world, existing = self._world, self._machines.existing
        world.note("hit", node.name, blow.value)
        if blow is Blow.PARTITION:
            links = links_of(node.name, world.names)
            for link in links:
                world.network.cut(link, SILENCE_MS)
            await asyncio.sleep(AWAY_S * self._source.random())
            for link in links:
                world.network.mend(link)
        elif blow is Blow.DESTROYED and self.is_repairable([each for each in existing if each is not node]):
            self._machines.destroy([node])
        else:
            node.kill(0.0 if blow is Blow.POWER_LOSS else 1.0)
            world.after(1000 * AWAY_S * self._source.random(), "restart", node)

    def _restart_halted(self, names: list[NodeId]) -> None:
        for name in names:
            node = self._world.nodes[name]
            if node.up and any(replica.health.halted for replica in node.core.replicas.values()):
                node.kill(1.0)
                node.restart()

    async def _exchange_archive(self, disaster: ArchiveExchanged) -> None:
        world = self._world
        if self._machines.destroyed and not _has_system_shard(self._machines.existing, reserves=True):
            return  # the archive may have the last copy, without which no operator could repair the cluster
        world.archives.exchanging = True
        before = world.stores.bucket.objects
        if disaster.emptied:
            before = dict(before)
            world.stores.bucket.objects.clear()
        else:
            world.stores.replace()
            for node in self._machines.existing:
                node.kill(1.0)
                node.restart()
                await asyncio.sleep(0.3)
        # Cold documents exist only in packs, so the operator copies those, as the runbook requires.
        world.stores.bucket.objects |= {path: body for path, body in before.items() if path.partition("/")[2].startswith(PACKS)}
        world.archives.exchanged(emptied=disaster.emptied)
        world.marks["archives_exchanged"] += 1

    async def _lose_everything(self, disaster: EverythingLost) -> None:
        self._fail_store(disaster.store_away_ms)
        await asyncio.sleep(disaster.store_away_ms / 4_000)
        if self.is_repairable([]):
            self._machines.destroy(self._machines.existing)
            self._world.marks["clusters_lost"] += 1

    def _fail_store(self, for_ms: float, prefix: str = "") -> None:
        until_ms = self._world.stores.bucket.rejects_until_ms
        until_ms[prefix] = max(until_ms.get(prefix, 0.0), self._world.now_ms + for_ms)

    def _replicas(self) -> list[ShardReplica]:
        return [replica for node in self._machines.existing if node.up for replica in node.core.replicas.values()]

    def is_repairable(self, survivors: list[SimulatedNode], *, reserves: bool = False) -> bool:
        """Return whether the operator would have enough spare machines, and a system shard replica or an archive to recover
        from.

        reserves: whether a reserve of the system shard is sufficient.
        """
        has_system = _has_system_shard(survivors, reserves=reserves)
        has_spares = self._machines.spares >= self._world.replication_factor
        return has_spares and (has_system or self._world.archives.was_complete)


def links_of(name: NodeId, names: list[NodeId]) -> list[Link]:
    """Return the links between a node and the others, in both directions."""
    return [link for other in names if other != name for link in ((name, other), (other, name))]


def silence(core: NodeCore, shard: ShardId, now_ms: float) -> None:
    """Make a replica stop voting, as if its log contradicted the leader's."""
    replica = core.replicas.get(shard)
    if replica is not None:
        replica.silence(StorageDamaged("the leader contradicts a committed entry (asked for by the simulation)"), core._turn)
        core.replica_changed(replica, now_ms)


async def until(holds: Callable[[], bool], every_s: float = LOOK_S) -> None:
    """Wait until a condition holds."""
    while not holds():  # noqa: ASYNC110 - there is no event to wait for
        await asyncio.sleep(every_s)


def _has_system_shard(nodes: list[SimulatedNode], *, reserves: bool) -> bool:
    """Return whether a running node has a healthy replica of the system shard or, with `reserves`, a reserve of it."""
    system = [node.core.replicas.get(SYSTEM_SHARD) for node in nodes if node.up]
    if any(each is not None and each.raft.configuration.voters and not each.health.cause for each in system):
        return True
    return reserves and any(SYSTEM_SHARD in node.core.replica_set.recovery.reserved for node in nodes if node.up)
