"""Simulated routers, which serve the session clients and are killed, replaced, paused and partitioned.

The node core, the router's `Attachments` and the members' `RouterServer` are the real code. Routers are not in `World.nodes`,
and observers receive no node events from them.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import msgspec

from chaos.checkers.observer import Observer
from chaos.sim.days import MembershipScenario
from chaos.sim.membership import CLUSTER, config_of
from chaos.sim.network import SILENCE_MS, Network
from chaos.sim.node import SimulatedNode
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import Unavailable
from cluster.ids import NodeId, router_id
from cluster.node.core import node_metadata
from cluster.node.core.assembly import CoreDependencies
from cluster.node.membership.join_client import introduction_of
from cluster.node.membership.router_server import RouterServer
from cluster.node.router.attachments import Attachments, members_of
from cluster.raft.config import RaftConfig

if TYPE_CHECKING:
    from chaos.sim.world import World

FAULTS_PER_ROUTER: Final = 4
FAULT_MS: Final = (10.0, 200.0, 1_000.0, 3_000.0)
"""The possible durations of a fault. The longest makes members forget a router that is still running."""
INTRODUCTION_S: Final = 0.002
START_RETRY_MS: Final = 100.0


class _Transport:
    """The connection management of `TcpPeerTransport` for one member or router, on the simulated network."""

    def __init__(self, network: Network, node: NodeId) -> None:
        self._network = network
        self._node = node

    def connect(self, node: NodeId, host: str, port: int) -> None:
        self._network.connect((self._node, node))

    def bar(self, node: NodeId) -> None:
        self._network.bar(self._node, node)

    def attach(self, router: NodeId, host: str, port: int) -> None:
        self.connect(router, host, port)

    def forget(self, router: NodeId) -> None:
        self._network.forget(self._node, router)


class SimulatedRouter(SimulatedNode):
    """One process of a router. It is never restarted: its replacement has another peer ID.

    seed: the member that provides the cluster metadata.
    """

    def __init__(self, world: World, name: NodeId, seed: SimulatedNode) -> None:
        source = world.streams.named(f"router/{name}")
        place = source.randrange(len(world.first_names))
        super().__init__(world, router_id(name, source.randbytes), place, BundleLoader(world.settings), source)
        self._config = config_of(source.choice((name, NodeId(self.name.replace("+", "-")))), "a")  # a reused or new address
        self.disk.seen = lambda disk, batch: None
        node_metadata.begin_joined(self.disk, source.randbytes(node_metadata.STORE_BYTES), seed.core.metadata.encode())
        world.network.add_router(self, world.names, source)
        self.boot()
        self.loop = world.new_loop(self.run)
        transport = _Transport(world.network, self.name)
        self.attachments = Attachments(
            self.core, transport, self._attach, lambda node: self.on_disconnected(node, True), self.die
        )
        self.loop.begin(self._follow_members())

    def dependencies(self) -> CoreDependencies:
        usual = super().dependencies()
        core = replace(usual.core, placement=None, archive=None)
        return replace(usual, first_nodes=[], peers=self.world.first_names, core=core, raft=RaftConfig())

    async def _follow_members(self) -> None:
        unregistered = {node: (str(node), self._config.peer_port) for node in self.world.first_names}
        while True:
            self.attachments.follow(members_of(self.core.metadata.current) or unregistered)  # most seeds have no registry
            await asyncio.sleep(self.world.scenario.limits.heartbeat_ms / 1000)

    async def _attach(self, host: str, port: int) -> None:
        await asyncio.sleep(INTRODUCTION_S)
        member = self.world.nodes[NodeId(host)]
        if not member.answers or not self.world.network.reaches(self.name, member.name):
            raise Unavailable(f"{host} does not respond")
        introduction = introduction_of(self._config, CLUSTER, b"", self.wall_ms)
        self.world.routers.servers[member.name].attach(msgspec.structs.replace(introduction, node=self.name))
        member.wake()
        await asyncio.sleep(INTRODUCTION_S)


class RouterTier(Observer):
    """The routers of a run, and the faults that affect them.

    current: the latest process of each router, by name.
    processes: all processes so far, by peer ID.
    servers: the `RouterServer` of each member's latest process.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.names = [NodeId(f"r{number}") for number in range(1, world.scenario.routers + 1)]
        self.needed = bool(self.names)
        self.current: dict[NodeId, SimulatedRouter] = {}
        self.processes: dict[NodeId, SimulatedRouter] = {}
        self.servers: dict[NodeId, RouterServer] = {}
        self._source = world.streams.named("routers")

    def start(self) -> None:
        """Start all routers, once the cluster is bootstrapped."""
        for name in self.names:
            self._start(name)

    def booted(self, node: SimulatedNode) -> None:
        self.servers[node.name] = RouterServer(node.core, _Transport(self.world.network, node.name))

    def turned(self, node: SimulatedNode) -> None:
        self.servers[node.name].release_departed()

    def begin(self) -> None:
        story, lasts_ms = self.world.scenario.story, self.world.scenario.lasts_ms
        if story is not None and story.story is MembershipScenario.DEPLOY:
            return  # its latency bound assumes that one member is the only failure
        for name in self.names * FAULTS_PER_ROUTER:
            at_ms = self._source.uniform(0.0, lasts_ms)
            self.world.after(at_ms, "call", self._strike, name, min(self._source.choice(FAULT_MS), lasts_ms - at_ms))

    def unfinished(self) -> list[str]:
        return [f"router {name} has not been replaced" for name, router in self.current.items() if not router.up]

    def _start(self, name: NodeId) -> None:
        seeds = [node for node in self.world.running() if node.answers and node.core.metadata.current.spaces]
        if not seeds:
            self.world.after(START_RETRY_MS, "call", self._start, name)
            return
        router = SimulatedRouter(self.world, name, self._source.choice(seeds))
        self.current[name] = self.processes[router.name] = router

    def _strike(self, name: NodeId, lasts_ms: float) -> None:
        world, router = self.world, self.current[name]
        if not router.up:
            return
        fault = self._source.choice(("killed", "killed", "powered off", "paused", "partitioned"))
        world.note("fault", router.name, f"is {fault} for {lasts_ms:.0f} ms")
        if fault == "paused":
            router.freeze()
            world.after(lasts_ms, "call", router.thaw, router.lives)
        elif fault == "partitioned":
            links = [pair for member in world.names for pair in ((router.name, member), (member, router.name))]
            for link in self._source.sample(links, self._source.randint(1, len(links))):
                world.network.cut(link, self._source.choice((SILENCE_MS, 10 * SILENCE_MS)))
                world.after(lasts_ms, "call", world.network.mend, link)
        else:
            router.loop.end()
            router.kill(1.0, host_down=fault == "powered off")
            world.after(min(lasts_ms, self._source.choice(FAULT_MS)), "call", self._start, name)
