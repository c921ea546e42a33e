"""The real AdminService on a simulated node, and the operator's connection to it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeVar, cast

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from cluster.errors import Applied, ClusterError, OutcomeUnknown, Unavailable
from cluster.foundation.session.operations import Operation, Reply
from cluster.ids import NodeId
from cluster.node.admin.context import AdminContext, Row
from cluster.node.admin.leader_calls import LeaderCalls
from cluster.node.admin.service import AdminService
from cluster.node.code_analysis import CodeAnalysis
from cluster.node.monitoring.call_latency import LatencyHistogram
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX
from cluster.router.grpc.admin import from_dict, to_dict
from cluster.shard.archive.objects import ObjectReader
from cluster.shard.messages.ready import StreamKey
from cluster.tools.rpc.calls import ClusterAccess, NodeRoute

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld
    from chaos.sim.membership import SimulatedMembership
    from chaos.sim.node import SimulatedNode

OPERATOR = "operator@sim"
LATENCY_S = 0.002
Result = TypeVar("Result")


class SimulatedAdmin:
    """The AdminService of one simulated process. This class also implements the service's `AdminLoop`."""

    def __init__(self, world: DisasterWorld, node: SimulatedNode, membership: SimulatedMembership) -> None:
        self._world = world
        self._node = node
        self.core = node.core
        self.turns = 0
        self.sync_times = LatencyHistogram()
        self.on_control: Callable[[StreamKey, Operation], None]
        self.loop = membership.loop
        self.loop.handled = (ClusterError,)
        self.service = AdminService(
            AdminContext(
                cluster_id=node.core.context.cluster_id.hex(),
                loop=self,
                code=cast(CodeAnalysis, None),  # only deployments use it, and they go to the system document directly
                engine=node.disk,
                safety_copies=world.machines.safety_copies[node.name],
                nodes=membership.members.node_statuses,
                explain_node=lambda other: {},
                system_document=membership.system_document,
                ask=membership.ask,
                ask_node=lambda operation, timeout_ms, other: membership.ask(operation, timeout_ms, node=other),
                leaders=LeaderCalls(self, membership.ask),
                handler_failures=(),
                versions=lambda: dict.fromkeys(sorted(node.core.connected), PROTOCOL_VERSION_MAX),
                read_archive=self._read_archive if node.core.archiver is not None else None,
                monotonic_ms=lambda: node.clock_ms,
                wall_ms=lambda: node.wall_ms,
                started_ms=node.clock_ms,
            )
        )

    def turned(self) -> None:
        """Dispatch pending control requests. Called after each turn of the node core."""
        self.turns += 1
        for stream, operation in self.core.clients.control.take() if self.core.clients.control else ():
            self.loop.call_soon(self.on_control, stream, operation)

    def wake(self) -> None:
        self._node.wake()

    def answer_control(self, stream: StreamKey, reply: Reply) -> None:
        self.core.clients.control.answer(stream, reply)
        self.wake()

    def run_long(self, work: Callable[[], Result]) -> Result:
        return work()

    async def _read_archive(self, question: Callable[[ObjectReader], Any]) -> Any:
        await asyncio.sleep(LATENCY_S)
        return question(self._world.stores.store_of(self._node))


@dataclass(frozen=True, slots=True)
class SimulatedClusterAccess(ClusterAccess):
    """The simulated operator's connection to the cluster. Addresses have the form `NODE:PORT`."""

    world: DisasterWorld = field(kw_only=True)

    def wall_ms(self) -> int:
        return self.world.true_wall_ms

    async def call(self, place: NodeRoute, method: MethodDescriptor, request: Message, timeout_s: float) -> Any:
        target = NodeId(place.node or place.address.partition(":")[0])
        if method.name == "SaveSafetyCopy":  # instant and infallible, so that it does not affect the schedule of a seed
            saved = await self.world.machines.admins[target].service.call_at(target, method.name, to_dict(request), OPERATOR)
            return from_dict(GetMessageClass(method.output_type), saved)
        self.world.safety_copies.called(target, method.name)
        await asyncio.sleep(LATENCY_S)
        node = self.world.nodes[NodeId(place.address.partition(":")[0])]
        if not node.up:
            raise Unavailable(f"{place.address} does not answer")
        admin = self.world.machines.admins[node.name]
        answer: asyncio.Future[Row | ClusterError] = asyncio.get_running_loop().create_future()

        async def serve() -> None:
            outcome: Row | ClusterError = Unavailable(f"the connection to {place.address} broke", applied=Applied.UNKNOWN)
            try:
                outcome = await admin.service.call_at(place.node or node.name, method.name, to_dict(request), OPERATOR)
            except ClusterError as error:
                outcome = error
            finally:
                if not answer.done():
                    answer.set_result(outcome)

        serving = admin.loop.begin(serve())
        try:
            outcome = await asyncio.wait_for(answer, timeout_s)
        except TimeoutError:
            raise OutcomeUnknown(f"{place.address} did not answer in time") from None
        finally:
            serving.cancel()
        if isinstance(outcome, ClusterError):
            raise outcome
        return from_dict(GetMessageClass(method.output_type), outcome)
