"""Real clients, gateways and node cores in one event loop, with a topology between the nodes."""

import asyncio
import time
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from cluster.client import connect
from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.loader import BundleLoader
from cluster.ids import SYSTEM_SHARD
from cluster.raft.config import RaftConfig
from cluster.shard.compaction import CompactionConfig
from cluster.shard.messages.pieces import PIECES_PROTOCOL_VERSION
from tests.client.secure_gateway import secure_gateway
from tests.costs.admin import Admin
from tests.node.core.world import STEP_MS, SimulatedNode, World
from tests.round_trips.relay import relay

SPACE = "box"
LEADER = "n1"
BUNDLE = from_path(Path(__file__).with_name("box.py")).encode()
COMPACTION = CompactionConfig(every_entries=32, kept_entries=4)
"""Logs are short, so a new replica needs a snapshot."""
LEARN_S = 2.0
"""How long the nodes get to measure their round trips."""


class _Stream:
    """A `cluster.router.backend.Stream` to a node core."""

    follow = None

    def __init__(self, node, deliver):
        self._node = node
        self._number = node.driver.open_stream(deliver)

    def submit(self, operations):
        self._node.driver.submit(self._number, operations, [])

    def grant(self, watch, credit_bytes):
        self._node.driver.submit(self._number, [], [(watch, credit_bytes)])

    def submit_to(self, part, operation):
        self._node.core.clients.streams.submit_to(self._number, part, operation, self._node.world.now_ms)

    def connection(self, principal, watch):
        return self._node.core.clients.streams.connection(self._number, principal, watch)

    def close(self):
        self._node.driver.close_stream(self._number)


class _Node(SimulatedNode):
    """A node with an AdminService. It is also the `cluster.router.backend.Backend` of its gateway."""

    ready = True

    def boot(self):
        self.loader = BundleLoader()
        super().boot()
        self._admin = Admin(self)

    def turn(self):
        super().turn()
        self._admin.end_turn()

    def open(self, deliver, principal=""):
        return _Stream(self, deliver)

    @property
    def parts(self):
        return [each.shard for each in self.core.routing.map.shards if each.shard != SYSTEM_SHARD]

    @property
    def protocol(self):
        return self.core.metadata.current.protocol

    async def admin(self, method, request, principal, node=""):
        return await self._admin.service.call(method, request, principal)


class Stack(World):
    """A cluster whose time follows the event loop's. Disks and handlers take no time."""

    def __init__(self, shards):
        self.loop = asyncio.get_running_loop()
        self.exits = AsyncExitStack()
        self._epoch_ms = time.time() * 1000
        self._gateways = {}
        super().__init__(
            shards=shards, loader=lambda node: node.loader, raft=RaftConfig(), compaction=COMPACTION, registry=True
        )

    def new_node(self, name):
        return _Node(self, name)

    @property
    def wall_ms(self):
        return int(self._epoch_ms + self.now_ms)

    def after(self, delay_ms, kind, action):
        self.loop.call_later(delay_ms / 1000, action)

    @property
    def behind_ms(self):
        return time.time() * 1000 - self._epoch_ms - self.now_ms

    async def follow_loop(self):
        while True:
            self.run(self.behind_ms)
            await asyncio.sleep(STEP_MS / 1000)

    async def until(self, holds):
        async with asyncio.timeout(120):
            while not holds():  # noqa: ASYNC110 - the cores signal nothing
                await asyncio.sleep(STEP_MS / 1000)

    async def spread(self, topology):
        """Give the links between the nodes their delays, and the flow control of real connections."""
        for node in self.nodes.values():
            node.core.network.queues.on_round(PIECES_PROTOCOL_VERSION)
        delays_ms = {(one, other): topology.round_trip_ms(one, other) / 2 for one in self.names for other in self.names}
        self.delay_ms = lambda sender, receiver, lane: delays_ms[sender, receiver]
        await asyncio.sleep(LEARN_S)

    async def route_to(self, name, round_trip_ms=0):
        """Return a function that connects a new client to a node's gateway, over TLS and at this distance."""
        if name not in self._gateways:
            self._gateways[name] = await self.exits.enter_async_context(secure_gateway(backend=self.nodes[name]))
        gateway = self._gateways[name]
        address = await self.exits.enter_async_context(relay(gateway.address, round_trip_ms))
        return lambda: self.exits.enter_async_context(connect(address, token=gateway.token("olga@staff"), ca=gateway.ca))


@asynccontextmanager
async def running_stack(shards, spares=()):
    """Yield three nodes without delays, of which LEADER leads every shard. spares: further nodes without replicas."""
    stack = Stack(shards)
    setup = stack.bootstrap()
    setup.deploy(SPACE, BUNDLE)
    for name in spares:
        stack.join(name, setup)
    for shard in range(shards + 1):
        if (leader := stack.leader_of(shard)).name != LEADER:
            leader.core.replica_set.changes.transfer(shard, LEADER, stack.now_ms)
    stack.run_until(lambda: all(replica.serves for replica in stack.nodes[LEADER].core.replicas.values()))
    await asyncio.sleep(-stack.behind_ms / 1000)  # so far, the cluster has run by itself

    following = asyncio.create_task(stack.follow_loop())
    try:
        async with stack.exits:
            yield stack
    finally:
        following.cancel()
