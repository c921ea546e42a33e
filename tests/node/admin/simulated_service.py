"""The real AdminService on a node of a simulated cluster, whose time passes only while a call waits for a reply."""

import asyncio
import math
from functools import cache
from types import SimpleNamespace

import msgspec

from cluster.ids import SYSTEM_SHARD
from cluster.node.admin.context import AdminContext
from cluster.node.admin.leader_calls import LeaderCalls
from cluster.node.admin.service import AdminService
from cluster.node.system_document import SystemDocumentClient
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX
from tests.node.admin.full_requests import full_request
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.world import World

OPERATOR = "root@acme"
LOADER = SimpleNamespace(load=cache(AnyLoader().load))
"""Compiles each bundle only once for all nodes and tests."""


class Admin:
    """The AdminService of a node in a new cluster that has the space `tally`.

    In a cluster of several nodes, that node does not lead the system shard.

    versions, router_versions: the protocol versions of the connected nodes and routers.
    map_conflicts: the evidence that there are several shard maps.
    """

    def __init__(self, nodes=1, shards=1, protocol=PROTOCOL_VERSION_MAX):
        self.world = World(nodes=nodes, shards=shards, replication_factor=nodes, loader=lambda node: LOADER)
        self.world.start(protocol=protocol)
        leader = self.world.leader_of(SYSTEM_SHARD)
        self.node = [*self.world.others(leader), leader][0]
        self.core = self.node.core
        self.client = self.world.client(self.node.name)
        self.versions = {}
        self.router_versions = {}
        self.map_conflicts = []
        loop = SimpleNamespace(core=self.core, wake=lambda: None)
        self.context = AdminContext(
            cluster_id="",
            loop=loop,
            code=SimpleNamespace(loader=LOADER, run_long=lambda work: asyncio.sleep(0, work())),
            engine=self.node.engine,
            safety_copies=None,
            nodes=list,
            explain_node=None,
            system_document=SystemDocumentClient(self.core, self._ask, self.world.random.randbytes),
            ask=self._ask,
            ask_node=None,
            leaders=LeaderCalls(loop, None),
            handler_failures=self.node.failures,
            map_conflicts=lambda: self.map_conflicts,
            versions=lambda: self.versions,
            router_versions=lambda: self.router_versions,
        )
        self._service = AdminService(self.context)

    async def call(self, method, **fields):
        """Call a method with a request that has the defaults of admin.proto in all other fields."""
        return await self._service.call(method, full_request(method, **fields), OPERATOR)

    def miss(self, channel, **request):
        """Commit a change of the metadata, of which the node learns only when it next sends an operation."""
        self.node.paused_until_ms = math.inf
        self.world.tell_system_at(self.world.leader_of(SYSTEM_SHARD).name, channel, request)

    async def _ask(self, operation, timeout_ms):
        self.node.paused_until_ms = 0.0
        own = msgspec.structs.replace(operation, id=self.client.next_id)
        self.client.next_id += 1
        self.client.submit_all(own)
        reply = self.client.reply_to(own.id)
        self.world.run(10)
        return reply
