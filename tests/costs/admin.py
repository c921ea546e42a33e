"""The real AdminService on a node of a `MeteredWorld`."""

import asyncio

import msgspec

from chaos.sim.safety_copies import MemorySafetyCopies
from cluster.errors import CodeMissing
from cluster.gossip.messages import Address, State, Tags
from cluster.node.admin.context import AdminContext
from cluster.node.admin.leader_calls import LeaderCalls
from cluster.node.admin.service import AdminService
from cluster.node.membership.membership import NodeStatus
from cluster.node.monitoring.call_latency import LatencyHistogram
from cluster.node.system_document import SystemDocumentClient
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX


class Analysis:
    """A `CodeAnalysis` that waits in simulated time."""

    def __init__(self, loader):
        self.loader = loader

    async def run_long(self, work):
        while True:
            try:
                return work()
            except CodeMissing:
                await asyncio.sleep(0.1)


class Admin:
    """One process's AdminService, and the `AdminLoop` that it runs on."""

    def __init__(self, node):
        self._node = node
        self._world = world = node.world
        self.core = node.core
        self.turns = 0
        self.sync_times = LatencyHistogram()
        self.service = AdminService(
            AdminContext(
                cluster_id="",
                loop=self,
                code=Analysis(node.loader),
                engine=node.engine,
                safety_copies=MemorySafetyCopies(lambda: node.engine),
                nodes=self._statuses,
                explain_node=lambda other: {},
                system_document=SystemDocumentClient(node.core, self._ask, world.random.randbytes),
                ask=self._ask,
                ask_node=lambda operation, timeout_ms, other: self._ask(operation, timeout_ms, node=other),
                ask_batch=lambda operations, timeout_ms: asyncio.gather(*[self._ask(each, timeout_ms) for each in operations]),
                leaders=LeaderCalls(self, self._ask),
                handler_failures=node.failures,
                versions=lambda: dict.fromkeys(sorted(node.core.connected), PROTOCOL_VERSION_MAX),
                monotonic_ms=lambda: world.now_ms,
                wall_ms=lambda: world.wall_ms,
                started_ms=world.now_ms,
            )
        )

    def end_turn(self):
        self.turns += 1
        for stream, operation in self.core.clients.control.take():
            self._world.loop.call_soon(self.on_control, stream, operation)

    def wake(self):
        self._world.after(0, "call", self._node.turn)

    def answer_control(self, stream, reply):
        self.core.clients.control.answer(stream, reply)
        self.wake()

    def run_long(self, work):
        return work()

    def _statuses(self):
        states = {name: State.ALIVE if node.up else State.DEAD for name, node in self._world.nodes.items()}
        return [
            NodeStatus(each.node, Address(each.host, 1, 2, 3), Tags(each.host, ""), states[each.node], 1, each)
            for each in self.core.metadata.current.nodes
        ]

    async def _ask(self, operation, timeout_ms, shard=None, node=None):
        answer, own, now_ms = self._world.loop.create_future(), msgspec.structs.replace(operation), self._world.now_ms
        stream = self._node.driver.open_stream(lambda events: answer.set_result(events[0]))
        if node is not None:
            self.core.clients.streams.submit_to_node(stream, node, own, now_ms)
        elif shard is not None:
            self.core.clients.streams.submit_to(stream, shard, own, now_ms)
        else:
            self.core.submit(stream, [own], now_ms)
        try:
            return await asyncio.wait_for(answer, timeout_ms / 1000)
        finally:
            self._node.driver.close_stream(stream)
