"""Membership scenarios (`MembershipScenario`): nodes join, leave, die permanently, are lost with their zone, or restart one by
one.

Some seeds have one such scenario in addition to their other faults, and every run of `moot chaos days` has one.
`MembershipRunner` executes it step by step, like a patient operator: new nodes contact real members, departing nodes are
decommissioned through a member, and the placement controller moves the replicas. The scenario must finish once all faults are
healed.

A machine dies permanently only if every configuration that any node knows keeps a quorum without it. Except in the rolling
restart, no other fault destroys data that a node has synced.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from chaos.checkers.configurations import is_quorum
from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.plans.faults import COSTLY, SAFETY_MS, Fault, WrongClock
from chaos.plans.operations import ScheduledOperation
from chaos.sim.membership import CLUSTER, SimulatedMembership, config_of, introduce, join, listed
from chaos.sim.network import SILENCE_MS
from chaos.sim.old_code import outdate_code
from chaos.sim.randomness import Streams
from chaos.sim.secrets import SimulatedSecrets
from cluster.errors import ClusterError
from cluster.foundation.config import InitialNode
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId
from cluster.node.core import node_metadata
from cluster.node.membership.bootstrap import as_initial_nodes
from cluster.shard.map import nodes as registry
from cluster.shard.map.nodes import MembershipState, Nodes
from cluster.shard.placement.plan import Cause
from cluster.shard.placement.rules import PlacementRules

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

STORY_SHARE = 0.08
"""Share of the seeds with the theme MIXED that have a membership scenario."""
RENEW_SHARE = 0.02
"""Share of the same seeds that have the scenario RENEW, overriding any other choice."""
RENEW_BYTES_PER_SECOND = 12_000
RENEW_CHUNK_BYTES = 1_024
"""RENEW throttles transfers so that copying history takes longer than several moves, as in a real cluster."""
RENEW_SPLITS_MAX = 2
"""With more shards to move, it would take too much of the time that a run has to converge."""
LOOK_S = 0.05
GLANCE_S = 0.000_2
GLANCES = 500
ASK_AGAIN_S = 0.3
PACE_MS = 20.0
"""Time between two writes of the steady load."""
STEADY = ("ledger", "steady")
"""The document of the steady load."""
FIRST_NUMBER = 10_000_000
ZONES = "abc"
FROZEN_S = 2.0
"""How long the scenario UNWELL pauses a process."""
UNWELL_S = 12.0
"""How long the network then stays degraded. It is longer than gossip waits for a suspicion to be confirmed."""
LOSS = 0.1
"""The packet loss rate in the scenario UNWELL."""
RESENT_MS = 200.0
"""The retransmission delay for a lost packet."""


class MembershipScenario(enum.Enum):
    """A membership scenario, such as replacing a dead node, losing a zone or a rolling restart. `MEANING` describes each."""

    GROW = "3-5-3"
    REPLACE = "dead-node"
    ZONE = "zone-loss"
    ROLL = "rolling-restart"
    UNWELL = "unwell"
    STOLEN = "stolen-node"
    DEPLOY = "killed-while-deploying"
    RENEW = "all-new"


MEANING = {
    MembershipScenario.GROW: "two nodes join, then two of the first three are decommissioned",
    MembershipScenario.REPLACE: "a machine dies for good, a new one joins, the dead one is decommissioned",
    MembershipScenario.ZONE: "all nodes of one of three zones die at once; they come back, or others take their place",
    MembershipScenario.ROLL: "every node is stopped and started again, one after the other",
    MembershipScenario.UNWELL: "a node pauses for 2 s, a link fails one way, and 10% of packets are lost: no node is replaced",
    MembershipScenario.STOLEN: "secrets are rotated while a node is down; another node is stolen, fenced and replaced",
    MembershipScenario.DEPLOY: "new code is deployed twice, and each time the leader of documents in use is killed",
    MembershipScenario.RENEW: "three nodes join, and the first three leave at once, before history and old code have spread",
}
NODES_AT_START = {
    MembershipScenario.GROW: 3,
    MembershipScenario.REPLACE: 3,
    MembershipScenario.ZONE: 5,
    MembershipScenario.ROLL: 3,
    MembershipScenario.UNWELL: 5,
    MembershipScenario.STOLEN: 3,
    MembershipScenario.DEPLOY: 3,
    MembershipScenario.RENEW: 3,
}
NODES_JOINING = {
    MembershipScenario.GROW: 2,
    MembershipScenario.REPLACE: 1,
    MembershipScenario.ZONE: 2,
    MembershipScenario.ROLL: 0,
    MembershipScenario.UNWELL: 0,
    MembershipScenario.STOLEN: 1,
    MembershipScenario.DEPLOY: 0,
    MembershipScenario.RENEW: 3,
}
SIMULATED_ONLY = {
    MembershipScenario.UNWELL: "needs a network that loses packets",
    MembershipScenario.STOLEN: "tests secure clusters, but the live workload runs without TLS",
    MembershipScenario.DEPLOY: "has bounds that hold only in simulated time",
    MembershipScenario.RENEW: "needs a shortened deployment timeline",
}
"""Why each of these scenarios cannot run with real nodes."""
MARK_AT_END = {
    MembershipScenario.GROW: "clusters_grown",
    MembershipScenario.REPLACE: "machines_replaced",
    MembershipScenario.ZONE: "zones_lost",
    MembershipScenario.ROLL: "clusters_rolled",
    MembershipScenario.UNWELL: "healthy_nodes_kept",
    MembershipScenario.STOLEN: "thieves_shut_out",
    MembershipScenario.DEPLOY: "deployments_survived",
    MembershipScenario.RENEW: "clusters_renewed",
}
"""The coverage mark that is counted when each scenario finishes."""
WAIT_MS_MAX = 900.0
"""The maximum write latency when one node is killed and the others are healthy. It is less than an election timeout."""
DEPLOYMENT_MS_MAX = 5_000.0
"""The maximum duration of a deployment in that situation, including compilation."""
FAILOVER_ROUND_TRIPS = 20
"""What regions add to both limits.

Noticing the death takes two, electing a leader five, and the retried write three. The scheduler's slow start then needs five to
admit the backlog, and five more once the new code runs.
"""
DEPLOY_PHASES = 3
"""The duration of the scenario DEPLOY, in multiples of SAFETY_MS. It measures write latency, so writes last until its end."""
LAG_MAX = 50
"""How many entries a follower may be behind in a healthy cluster under load."""


@dataclass(frozen=True, slots=True)
class MembershipPlan:
    """A membership scenario with its randomly chosen parameters.

    begins_ms: when it begins.
    which: the index of the first affected node or zone, modulo their number.
    away_ms: the downtime of a machine that returns.
    for_good: whether a zone is lost permanently.
    phases: how long faults and writes last, in multiples of `SAFETY_MS`, the length of the usual fault injection phase.
    """

    story: MembershipScenario
    rules: PlacementRules
    begins_ms: float
    which: int
    away_ms: float
    for_good: bool
    phases: int = 1

    def __str__(self) -> str:
        how = " for good" if self.for_good and self.story is MembershipScenario.ZONE else ""
        return f"{self.begins_ms:7.0f} {self.story.value}{how} which={self.which} away_ms={self.away_ms:.0f}"


def draw_story(streams: Streams, story: MembershipScenario | None = None) -> MembershipPlan | None:
    """Generate the membership scenario of a seed, if it has one. story: forces this scenario."""
    source = streams.named("days")
    drawn = source.random() < STORY_SHARE
    chosen: MembershipScenario = source.choice([each for each in MembershipScenario if each is not MembershipScenario.RENEW])
    if streams.named("days/renew").random() < RENEW_SHARE:
        drawn, chosen = True, MembershipScenario.RENEW
    rules = PlacementRules(
        dead_after_ms=source.choice((900.0, 2_500.0)),
        warm_up_ms=2_000.0,
        moves_in_max=source.choice((1, 2)),
        moves_out_max=source.choice((1, 2)),
        balance_after_ms=source.choice((300.0, 1_500.0)),
        away_share_max=0.4,
    )
    begins_ms, which = round(source.uniform(100, SAFETY_MS / 4)), source.randrange(12)
    away_ms, for_good = round(source.uniform(50, 1_500)), source.random() < 0.5
    if story is None and not drawn:
        return None
    return MembershipPlan(story or chosen, rules, begins_ms, which, away_ms, for_good)


def steady_work(clients: int, lasts_ms: float) -> tuple[ScheduledOperation, ...]:
    """A load that writes to one document every PACE_MS."""
    work = [ScheduledOperation(20.0, 0, Kind.CREATE, *STEADY, payload=b'{"first":0}')]
    at_ms, number = 60.0, FIRST_NUMBER
    while at_ms < lasts_ms:
        work.append(ScheduledOperation(at_ms, number % clients, Kind.SEND, *STEADY, "append", b'{"number":%d}' % number))
        at_ms, number = at_ms + PACE_MS, number + 1
    return tuple(work)


def shifted(faults: tuple[Fault, ...], by_ms: float) -> tuple[Fault, ...]:
    """The given faults, delayed by `by_ms`."""
    return tuple(replace(fault, start_ms=fault.start_ms + by_ms, end_ms=fault.end_ms + by_ms) for fault in faults)


def compatible(faults: tuple[Fault, ...], plan: MembershipPlan) -> tuple[Fault, ...]:
    """The faults that are allowed together with this membership scenario.

    UNWELL and DEPLOY allow none, because they check for false failure detection and write latency. No scenario allows a clock
    that is hours off: gossip drops the packets of such a node, so it would be declared dead.
    """
    if plan.story in (MembershipScenario.UNWELL, MembershipScenario.DEPLOY):
        return ()
    faults = tuple(fault for fault in faults if not isinstance(fault, WrongClock))
    return tuple(fault for fault in faults if plan.story is MembershipScenario.ROLL or not isinstance(fault, COSTLY))


class MembershipRunner(Observer):
    """A simulated operator that executes the run's membership scenario, if it has one.

    leaving: the nodes that are being removed.
    loss: the current loss rate of gossip datagrams.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.plan = world.scenario.story
        self.leaving: set[NodeId] = set()
        self.loss = 0.0
        self._known: dict[NodeId, tuple[InitialNode, ...]] = {}
        self._loop = world.new_loop()
        self._task: asyncio.Task[None] | None = None
        self._step = ""
        self._secrets: dict[NodeId, SimulatedSecrets] = {}
        """The secrets on each node's disk; empty in a plain cluster."""
        if self.plan is not None and self.plan.story is MembershipScenario.STOLEN:
            self._secrets = {name: SimulatedSecrets(name) for name in world.first_names}
            world.network.believes = self._believes
        if self.plan is not None and self.plan.story is MembershipScenario.RENEW:
            world.network.tell_barred = self._tell_barred
        if self.plan is not None:
            world.network.dials_on_request = True
            first = tuple(listed(name) for name in world.first_names)
            self._known = dict.fromkeys(world.first_names, first)
            for name in world.names[len(world.first_names) :]:
                world.nodes[name].lost = "it has not joined yet"

    # -- the processes of nodes --------------------------------------------------------------------------------------

    def booted(self, node: SimulatedNode) -> None:
        """Start the membership tasks of a new process, which has no connections yet."""
        if self.plan is not None:

            def keep(nodes: Nodes) -> None:
                self._known[node.name] = as_initial_nodes(nodes) or self._known[node.name]

            zone, known = self.zone_of(node.name), self._known[node.name]
            node.membership = SimulatedMembership(node, zone, known, keep, self._secrets.get(node.name))

    def gone(self, node: SimulatedNode) -> None:
        """End the membership tasks of a process that has ended."""
        if node.membership is not None:
            membership, node.membership = node.membership, None
            membership.loop.end()

    def _tell_barred(self, name: NodeId, by: NodeId) -> None:
        """Notify a node that a peer has fenced it.

        Nodes that are removed together stay connected, so only this informs them.
        """
        node = self.world.nodes[name]
        if node.membership is not None:
            node.run(partial(node.membership.members.on_barred, by))

    def zone_of(self, name: NodeId) -> str:
        """The zone of a node. Nodes are assigned to the three zones round-robin."""
        return ZONES[self.world.names.index(name) % len(ZONES)]

    # -- the scenario ------------------------------------------------------------------------------------------------

    def begin(self) -> None:
        if self.plan is not None:
            self._task = self._loop.begin(self._run(self.plan))

    def unfinished(self) -> list[str]:
        """Report an unfinished scenario, or a removed node that still has a connection."""
        if self.plan is None or self._task is None:
            return []
        if not self._task.done():
            return [f"{self.plan.story.value} is not over: {self._step}"]
        links = self.world.network.links
        return [
            f"{node} was removed, but {other} still receives its messages"
            for node, other in links
            if links[node, other].up and node in self.leaving
        ]

    def _begin_step(self, step: str) -> None:
        self._step = step
        self.world.note("day", self.plan.story.value if self.plan is not None else "", step)

    async def _run(self, plan: MembershipPlan) -> None:
        self._begin_step("begins")
        await asyncio.sleep(plan.begins_ms / 1000)
        await _STORIES[plan.story](self, plan)
        self.world.marks[MARK_AT_END[plan.story]] += 1
        self._begin_step("is over")

    async def _grow(self, plan: MembershipPlan) -> None:
        world = self.world
        for name in world.names[len(world.first_names) :]:
            await self._join(name)
        stays = plan.which % len(world.first_names)
        for name in [name for place, name in enumerate(world.first_names) if place != stays]:
            await self._decommission(name)

    async def _renew(self, plan: MembershipPlan) -> None:
        world = self.world
        self._begin_step("code is outdated")
        await outdate_code(world)
        for name in world.names[len(world.first_names) :]:
            await self._join(name)
        leaving = [self._loop.begin(self._decommission(name)) for name in world.first_names]
        await self._until("the first nodes have left", lambda: all(each.done() for each in leaving))

    async def _replace(self, plan: MembershipPlan) -> None:
        dead = self.world.first_names[plan.which % len(self.world.first_names)]
        await self._kill([dead], for_good=True)
        await asyncio.sleep(plan.away_ms / 1000)
        await self._join(self.world.names[-1])
        await self._decommission(dead)

    async def _lose_zone(self, plan: MembershipPlan) -> None:
        world = self.world
        zone = ZONES[plan.which % len(ZONES)]
        dead = [name for name in world.first_names if self.zone_of(name) == zone]
        await self._kill(dead, for_good=plan.for_good)
        await asyncio.sleep(plan.away_ms / 1000)
        if not plan.for_good:
            for name in dead:
                world.nodes[name].down_until_ms = 0.0
                world.nodes[name].restart()
            return
        for name, newcomer in zip(dead, world.names[len(world.first_names) :], strict=False):
            await self._join(newcomer)
            await self._decommission(name)

    async def _steal(self, plan: MembershipPlan) -> None:
        names = self.world.first_names
        away, stolen = (names[(plan.which + place) % len(names)] for place in range(2))
        await self._until("all nodes know each other's keys", self._know_keys)
        await self._kill([away], for_good=False)
        await self._replace_secrets()
        await asyncio.sleep(plan.away_ms / 1000)
        self.world.nodes[away].down_until_ms = 0.0
        self.world.nodes[away].restart()
        await self._until("all have the newest secrets", self._share_secrets)
        await self._until(f"the others can do without {stolen}", lambda: self._is_safe_without([stolen]))
        copy = replace(self._secrets[stolen])
        self.leaving.add(stolen)
        await self._replace_secrets(stolen)
        thief = self._loop.begin(self._try_to_return(stolen, copy))
        newest = max(self._secrets.values(), key=lambda each: each.number)
        newcomer = self.world.names[-1]
        self._secrets[newcomer] = replace(newest, node=newcomer)
        await self._join(newcomer)
        await self._until(f"{stolen} is removed", lambda: self._removed(stolen) and bool(self.world.nodes[stolen].lost))
        thief.cancel()

    async def _roll(self, plan: MembershipPlan) -> None:
        for name in self.world.first_names:
            node = self.world.nodes[name]
            await self._until(f"{name} is well", lambda node=node: bool(node.lost) or self._is_healthy())  # type: ignore[misc]
            if node.lost:
                continue
            self._begin_step(f"{name} is stopped")
            assert node.membership is not None
            life, stopping = node.lives, node.membership.loop.begin(node.membership.stop())
            await self._until(f"{name} has stopped", lambda: node.lives != life or stopping.done())  # noqa: B023
            if node.lives == life:
                node.kill(1.0)
            await asyncio.sleep(plan.away_ms / 3_000)
            node.restart()

    async def _disturb(self, plan: MembershipPlan) -> None:
        """Inject the disturbances that a healthy node must survive without being declared dead."""
        world, network, names = self.world, self.world.network, self.world.first_names
        frozen, mute, unheard = [names[(plan.which + place) % len(names)] for place in range(3)]
        self._begin_step(f"{frozen} stands still, {mute} cannot send to {unheard}, a tenth of all packets is lost")
        self._loop.begin(self._check_that_none_is_dead())
        self.loss = LOSS
        for link in network.links.values():
            link.slow_ms += RESENT_MS * LOSS
        network.cut((mute, unheard), SILENCE_MS)
        node = world.nodes[frozen]
        life = node.lives
        node.freeze()
        await asyncio.sleep(FROZEN_S)
        node.thaw(life)
        await asyncio.sleep(UNWELL_S)
        network.mend((mute, unheard))
        self.loss = 0.0
        for link in network.links.values():
            link.slow_ms = max(0.0, link.slow_ms - RESENT_MS * LOSS)

    async def _deploy(self, plan: MembershipPlan) -> None:
        """Deploy new code twice, killing the leader each time while the code is being distributed.

        The second leader is killed as soon as the first has rejoined and caught up on the log, before it has compiled the code
        of all documents.
        """
        world = self.world
        victim = world.first_names[plan.which % len(world.first_names)]
        for _ in range(2):
            await self._until("any node can be missed", lambda: all(map(self._can_be_missed, world.first_names)))
            began_ms = world.now_ms
            world.upgrades.deploy()
            await asyncio.sleep(plan.away_ms / 10_000)
            if plan.which % 2:
                await self._until_logs_differ()
            await self._until_upgraded()
            victim = self._steady_leader() or victim
            self._begin_step(f"{victim} dies while code is deployed")
            world.nodes[victim].down_until_ms = float("inf")
            world.nodes[victim].kill(1.0)
            await self._until("the code is deployed", lambda: not world.upgrades.unfinished())
            if world.now_ms - began_ms > DEPLOYMENT_MS_MAX + self._failover_ms:
                raise Violation("days", f"with one node dead, a deployment took {world.now_ms - began_ms:.0f} ms")
            await asyncio.sleep(plan.away_ms / 1000)
            world.nodes[victim].down_until_ms = 0.0
            world.nodes[victim].restart()
        await asyncio.sleep((WAIT_MS_MAX + self._failover_ms) / 1000)
        self._check_waits()

    @property
    def _failover_ms(self) -> float:
        return FAILOVER_ROUND_TRIPS * self.world.scenario.round_trip_ms

    async def _until_logs_differ(self) -> None:
        """Wait briefly until only one follower has the last entry of the steady load, so that only it can win an election."""
        shard = self.world.splits.shard_map.shard_of(*STEADY)
        replicas = [node.core.replicas[shard] for node in self.world.running()]
        for _ in range(GLANCES):
            if len({replica.raft.last_index for replica in replicas if not replica.leads}) > 1:
                return
            await asyncio.sleep(GLANCE_S)

    async def _until_upgraded(self) -> None:
        """Wait briefly if a majority has compiled code to which the document of the steady load is not upgraded yet.

        If a node of that majority died now, the leader would rightly hold writes until another node has compiled the code:
        it may neither upgrade the document nor use its old access rules. The next write ends this state.
        """
        until_ms = self.world.now_ms + WAIT_MS_MAX + self._failover_ms
        while self._is_upgrade_due() and self.world.now_ms < until_ms:  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(GLANCE_S)

    def _is_upgrade_due(self) -> bool:
        leader = self._steady_leader()
        if leader is None:
            return False
        core = self.world.nodes[leader].core
        shard = self.world.splits.shard_map.shard_of(*STEADY)
        live = core.replicas[shard].cache.peek_metadata(*STEADY)
        if live is None:
            return False
        following = core.metadata.space(live.id.space).next_code(live.id.key, live.code_hash)
        compiled = [node for node in self.world.running() if following in node.core.programs.compilations.own]
        return 2 * len(compiled) > len(self.world.first_names)

    def _can_be_missed(self, name: NodeId) -> bool:
        """Whether the others have a quorum without this node, and every replica has the committed log, applied or not."""
        held = [replica for node in self.world.running() for replica in node.core.replicas.values()]
        committed = {replica.id: max(each.raft.commit_index for each in held if each.id == replica.id) for replica in held}
        return self._is_safe_without([name]) and all(replica.raft.last_index >= committed[replica.id] for replica in held)

    def _steady_leader(self) -> NodeId | None:
        """The node that leads the document of the steady load."""
        shard = self.world.splits.shard_map.shard_of(*STEADY)
        return next((node.name for node in self.world.running() if node.core.replicas[shard].serves), None)

    def _check_waits(self) -> None:
        """Check that each write of the steady load completed within WAIT_MS_MAX, with a known outcome."""
        for call in self.world.history.calls:
            if call.name != STEADY or call.unary:
                continue
            waited_ms = (call.ended_ms or self.world.now_ms) - call.began_ms
            failure = call.reply.failure if call.reply is not None else None
            if waited_ms > WAIT_MS_MAX + self._failover_ms or (failure is not None and failure.applied == "unknown"):
                raise Violation("days", f"at most one node was dead, but a write waited {waited_ms:.0f} ms: {call}")

    async def _check_that_none_is_dead(self) -> None:
        """All nodes are healthy, so none may be published as dead, and no replica may be replaced."""
        while self.unfinished():
            for node in self.world.running():
                dead = [
                    other
                    for other in self.world.first_names
                    if node.membership is not None and node.membership.holds_dead(other)
                ]
                plan = node.core.replica_set.placement.controller.plan
                orders = [str(order) for order in (plan.orders if plan is not None else ()) if order.cause <= Cause.DEAD]
                if dead or orders:
                    raise Violation("days", f"all nodes are healthy, but {node.name} considers {dead} dead and orders {orders}")
            await asyncio.sleep(LOOK_S)

    # -- scenario steps ----------------------------------------------------------------------------------------------

    async def _until(self, step: str, holds: Callable[[], bool]) -> None:
        self._begin_step(f"until {step}")
        while not holds():  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(LOOK_S)

    async def _join(self, name: NodeId) -> None:
        """Add a new node. If it is rejected because a clock is wrong, correct all clocks and retry."""
        world, node = self.world, self.world.nodes[name]
        store = world.streams.named(f"node/{name}/store").randbytes(node_metadata.STORE_BYTES)
        members = [other for other in world.names if not world.nodes[other].lost]
        self._begin_step(f"{name} joins")
        while name not in self._known:
            try:
                self._known[name] = await join(node, self.zone_of(name), store, members, self._secrets.get(name))
            except ClusterError as refusal:
                self._begin_step(f"{name} is refused: {refusal.message}")
                for each in world.nodes.values():
                    world.injector.jumped_from_ms = max(world.injector.jumped_from_ms, each.wall_ms)
                    each.wall_jump_ms = 0.0
                await asyncio.sleep(ASK_AGAIN_S)
        node.lost = ""
        node.first_nodes = []
        node.restart()
        world.marks["nodes_joined"] += 1

    async def _decommission(self, name: NodeId) -> None:
        """Decommission a node. Wait until the cluster has removed it and its process, if it has one, has ended."""
        node, why = self.world.nodes[name], "nobody was asked yet"
        self.leaving.add(name)
        while why:
            asked = next((other for other in self.world.running() if other.answers and other.membership is not None), None)
            if asked is not None and asked.membership is not None:
                life, asking = asked.lives, asked.membership.loop.begin(asked.membership.decommission(name))
                await self._until(f"{asked.name} lets {name} leave", lambda: asked.lives != life or asking.done())  # noqa: B023
                why = asking.result() if asking.done() and not asking.cancelled() else f"{asked.name} ended"
            if why:
                self._begin_step(f"{name} cannot leave: {why}")
                await asyncio.sleep(ASK_AGAIN_S)
        await self._until(f"{name} is removed", lambda: self._removed(name) and bool(node.lost))
        self.world.marks["nodes_removed"] += 1

    # -- secrets -----------------------------------------------------------------------------------------------------

    def _believes(self, node: NodeId, other: NodeId) -> bool:
        access = self.world.nodes[node].core.metadata.current.access
        return self._secrets[node].believes(self._secrets[other], access)

    def _know_keys(self) -> bool:
        """Whether all nodes are running and know each other's keys."""
        nodes = [node for node in self.world.nodes.values() if not node.lost]
        return all(node.up and len(node.core.metadata.current.access.nodes) == len(nodes) for node in nodes)

    def _share_secrets(self) -> bool:
        """Whether all nodes run and have the same secrets."""
        nodes = [node for node in self.world.nodes.values() if not node.lost]
        return all(node.up for node in nodes) and len({self._secrets[node.name].text for node in nodes}) == 1

    async def _replace_secrets(self, distrusted: str = "") -> None:
        """Rotate the secrets through any node. distrusted: a node that was stolen."""
        why, before = "nobody was asked yet", max(each.number for each in self._secrets.values())
        while why and max(each.number for each in self._secrets.values()) == before:
            self._begin_step(f"the secrets are replaced{f' because {distrusted} was stolen' if distrusted else ''}: {why}")
            asked = next((node for node in self.world.running() if node.answers and node.name != distrusted), None)
            if asked is not None and asked.membership is not None:
                life, asking = asked.lives, asked.membership.loop.begin(asked.membership.replace_secrets(distrusted))
                await self._until(f"{asked.name} replaces them", lambda: asked.lives != life or asking.done())  # noqa: B023
                why = asking.result() if asking.done() and not asking.cancelled() else f"{asked.name} ended"
            await asyncio.sleep(LOOK_S)

    async def _try_to_return(self, stolen: NodeId, copy: SimulatedSecrets) -> None:
        """Request the new secrets from all other nodes with a copy of the stolen node, under its name and under a new one."""
        world, node = self.world, self.world.nodes[stolen]
        store = world.streams.named(f"node/{stolen}/thief").randbytes(node_metadata.STORE_BYTES)
        while True:
            await asyncio.sleep(LOOK_S)
            for name, directory in ((stolen, node.core.liveness.store_id), (NodeId("thief"), store)):
                for other in [each for each in world.running() if each.name != stolen]:
                    config, own = config_of(name, "a"), replace(copy, node=name)
                    with contextlib.suppress(ClusterError):  # the attempt is rejected
                        answer = await introduce(node, other.name, config, CLUSTER, directory, own)
                        world.trust.check_join(stolen, name, other.name, answer.secrets)

    def _removed(self, name: NodeId) -> bool:
        """Whether every running node knows that this one was removed."""
        found = [registry.find(node.core.metadata.current.nodes, name) for node in self.world.running() if not node.lost]
        return bool(found) and all(each is not None and each.standing is MembershipState.REMOVED for each in found)

    async def _kill(self, names: list[NodeId], *, for_good: bool) -> None:
        """Kill these nodes simultaneously, as soon as the others have a quorum without them."""
        await self._until(f"the others can do without {', '.join(names)}", lambda: self._is_safe_without(names))
        for name in names:
            node = self.world.nodes[name]
            self._begin_step(f"{name} dies{' for good' if for_good else ''}")
            node.down_until_ms = float("inf")
            node.kill(1.0, host_down=True)
            if for_good:
                node.lost = "its machine is gone"

    def _is_safe_without(self, names: list[NodeId]) -> bool:
        """Whether every configuration that any node knows has a quorum without these nodes.

        All nodes must be up for this check: one that is down may know another configuration.
        """
        nodes = [node for node in self.world.nodes.values() if not node.lost]
        if not all(node.up for node in nodes):
            return False
        known = [replica.raft.configuration for node in nodes for replica in node.core.replicas.values()]
        return all(is_quorum({replica for replica, node in each.places if node not in names}, each) for each in known)

    def _is_healthy(self) -> bool:
        """Whether a rolling restart may continue: all nodes are connected, and all replicas have nearly caught up."""
        nodes = [node for node in self.world.nodes.values() if not node.lost]
        if not all(node.answers and len(node.core.connected) >= len(nodes) - 1 for node in nodes):
            return False
        held = [replica for node in nodes for replica in node.core.replicas.values()]
        led = {replica.id: replica.raft.commit_index for replica in held if replica.serves}
        return all(replica.applied + LAG_MAX >= led.get(replica.id, FIRST_NUMBER) for replica in held)


_STORIES: dict[MembershipScenario, Callable[[MembershipRunner, MembershipPlan], Coroutine[Any, Any, None]]] = {
    MembershipScenario.GROW: MembershipRunner._grow,
    MembershipScenario.REPLACE: MembershipRunner._replace,
    MembershipScenario.ZONE: MembershipRunner._lose_zone,
    MembershipScenario.ROLL: MembershipRunner._roll,
    MembershipScenario.UNWELL: MembershipRunner._disturb,
    MembershipScenario.STOLEN: MembershipRunner._steal,
    MembershipScenario.DEPLOY: MembershipRunner._deploy,
    MembershipScenario.RENEW: MembershipRunner._renew,
}
