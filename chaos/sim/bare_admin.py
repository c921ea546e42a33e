"""Runs `moot shards recover` against bare node cores, which have neither gossip nor a gateway.

The cores belong to a `LoneNode` or to a test. The procedure and the AdminService methods that it calls are production code.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field
from itertools import count
from types import SimpleNamespace
from typing import Any, Protocol, TypeVar, cast

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from chaos.determinism.event_loop import SimulatedLoop
from chaos.sim.safety_copies import MemorySafetyCopies
from cluster.errors import Unavailable
from cluster.foundation.session.operations import Operation, Reply
from cluster.ids import NodeId
from cluster.node.admin.context import AdminContext, Row
from cluster.node.admin.service import METHODS, METHODS_WITH_PRINCIPAL
from cluster.node.core.node_core import NodeCore
from cluster.node.system_document import SystemDocumentClient
from cluster.router.grpc.admin import from_dict, to_dict
from cluster.tools.rpc.calls import ClusterAccess, NodeRoute

OPERATOR = "alice@acme"
Result = TypeVar("Result")


class BareNode(Protocol):
    """The interface to a node core that runs without a gateway or gossip. The code that creates the core also runs its
    turns.
    """

    core: NodeCore
    engine: Any

    def turn(self) -> None:
        """Run one turn now."""

    def call(self, operation: Operation) -> Reply:
        """Submit an operation, and advance time until it completes."""


@dataclass(frozen=True, slots=True)
class BareClusterAccess(ClusterAccess):
    """A transport for admin commands that calls node cores directly, without a gateway. Node names serve as addresses.

    nodes: the running nodes.
    now_ms: the nodes' monotonic clock.
    operator_ms: the operator's wall clock.
    """

    nodes: Mapping[NodeId, BareNode] = field(kw_only=True)
    now_ms: Callable[[], float] = field(kw_only=True)
    operator_ms: Callable[[], int] = field(kw_only=True)

    def wall_ms(self) -> int:
        return self.operator_ms()

    async def call(self, place: NodeRoute, method: MethodDescriptor, request: Message, timeout_s: float) -> Any:
        node = self.nodes.get(NodeId(place.node or place.address))
        if node is None:
            raise Unavailable(f"{place} does not answer")
        return from_dict(GetMessageClass(method.output_type), await self._answer(node, method.name, to_dict(request)))

    async def _answer(self, node: BareNode, method: str, request: Row) -> Row:
        core = node.core
        if method == "GetStatus":
            archive: Row | None = None if core.archiver is None else {"ended": core.archiver.ended}
            return {"node_id": core.node, "cluster_id": core.context.cluster_id.hex(), "archive": archive}
        if method == "ListNodes":
            return {"nodes": [{"node_id": name, "gateway_address": name} for name in self.nodes]}
        if method in METHODS_WITH_PRINCIPAL:
            return await METHODS_WITH_PRINCIPAL[method](self._context(node), request, OPERATOR)
        return await METHODS[method](self._context(node), request)

    def _context(self, node: BareNode) -> AdminContext:
        loop = SimpleNamespace(turns=0)

        def wake() -> None:
            node.turn()
            loop.turns += 1

        async def ask(operation: Operation, timeout_ms: float) -> Reply:
            return node.call(operation)

        async def run_long(work: Callable[[], Any]) -> Any:
            return work()

        loop.wake = wake
        system = SystemDocumentClient(node.core, ask, entropy=lambda size: b"")
        parts = {"core": node.core, "engine": node.engine, "loop": loop, "system_document": system}
        parts["code"] = SimpleNamespace(run_long=run_long)
        parts["safety_copies"] = MemorySafetyCopies(lambda: node.engine)
        return cast(AdminContext, SimpleNamespace(**parts, nodes=list, monotonic_ms=self.now_ms, wall_ms=self.operator_ms))


def places_of(nodes: Mapping[NodeId, BareNode], now_ms: Callable[[], float], wall_ms: Callable[[], int]) -> list[NodeRoute]:
    """The addresses of these nodes, for the operator's commands."""
    return BareClusterAccess(list(nodes), lambda principal: {}, nodes=nodes, now_ms=now_ms, operator_ms=wall_ms).routes


class _Timers:
    """A simulated clock and timer queue for one admin command. Time advances only when the command sleeps."""

    def __init__(self) -> None:
        self.now_ms = 0.0
        self.due: list[tuple[float, int, tuple[Any, ...]]] = []
        self._order = count()

    def after(self, delay_ms: float, kind: str, *arguments: object) -> None:
        heapq.heappush(self.due, (self.now_ms + delay_ms, next(self._order), arguments))


def run_command(command: Coroutine[Any, Any, Result], pass_time: Callable[[float], None]) -> Result:
    """Run an admin command to completion, propagating its errors. pass_time: runs the nodes for some milliseconds."""
    timers = _Timers()
    loop = SimulatedLoop(timers)
    loop.handled = (Exception,)
    task = loop.create_task(command)
    while not task.done():
        at_ms, _, (action, *arguments) = heapq.heappop(timers.due)
        if at_ms > timers.now_ms:
            pass_time(at_ms - timers.now_ms)
            timers.now_ms = at_ms
        action(*arguments)
    loop.end_now()
    return task.result()
