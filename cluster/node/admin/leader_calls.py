"""Routes admin calls that only a shard's leader can serve: runs them locally on the leader, and forwards them otherwise.

An operator can therefore use any node, even if only one is reachable. A call is forwarded at most once; if the target is not
the leader, it returns NotLeader. The CLI retries its calls, so a lost response only causes a delay.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

import msgspec

from cluster.errors import ClusterError, InvalidRequest, OutcomeUnknown
from cluster.foundation.logs import log_event
from cluster.foundation.payloads import Unredacted
from cluster.foundation.session.failures import error_of, failure_of
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE, ShardId
from cluster.node.admin.leader_messages import LeaderMethod, RequestT, ResponseT
from cluster.node.admin.node_loop import AdminLoop
from cluster.shard.messages.ready import StreamKey
from cluster.shard.system.program import OPERATOR

LEADER_TIMEOUT_MS = 12_000.0
"""Longer than the slowest call on a leader; see TRANSFER_WAIT_MS."""
_log = logging.getLogger(__name__)

AskLeader = Callable[[Operation, float, ShardId], Awaitable[Reply]]
"""Sends an operation to the leader of a shard, with a timeout in milliseconds. Raises TimeoutError."""


class LeaderCalls:
    """A node's client and server for admin calls that must run on the leader of a shard."""

    def __init__(self, loop: AdminLoop, ask: AskLeader) -> None:
        self._loop = loop
        self._ask = ask
        self._handlers: dict[str, Callable[[bytes], Awaitable[bytes]]] = {}
        self._serving: set[asyncio.Task[None]] = set()
        loop.on_control = self._on_control

    def serve(self, method: LeaderMethod[RequestT, ResponseT], handler: Callable[[RequestT], Awaitable[ResponseT]]) -> None:
        """Register the handler of a method. The handler must raise NotLeader if this node is not the leader."""

        async def handle(body: bytes) -> bytes:
            return msgspec.json.encode(await handler(msgspec.json.decode(body, type=method.request)))

        self.serve_bytes(method.name, handle)

    def serve_bytes(self, name: str, handler: Callable[[bytes], Awaitable[bytes]]) -> None:
        """Register the handler of a method that does its own encoding."""
        self._handlers[name] = handler

    async def call(self, method: LeaderMethod[RequestT, ResponseT], shard: ShardId, request: RequestT) -> ResponseT:
        """Call a method on the leader of a shard.

        Raises ClusterError: NotLeader if no leader is known or the target is not the leader, and OutcomeUnknown on timeout.
        """
        body = msgspec.json.encode(request)
        core = self._loop.core
        if core.clients.routes.locate(shard) in (None, core.node):
            response = await self._handlers[method.name](body)
        else:
            response = await self._pass_on(method.name, shard, body)
        return msgspec.json.decode(response, type=method.response)

    async def _pass_on(self, method: str, shard: ShardId, body: bytes) -> bytes:
        operation = Operation(1, Kind.CONTROL, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), method, body)
        try:
            reply = await self._ask(operation, LEADER_TIMEOUT_MS, shard)
        except TimeoutError:
            raise OutcomeUnknown(f"the leader of shard {shard} did not respond in time") from None
        if reply.failure is not None:
            raise error_of(reply.failure)
        return reply.payload

    def _on_control(self, stream: StreamKey, operation: Operation) -> None:
        task = asyncio.ensure_future(self._serve(stream, operation))
        self._serving.add(task)
        task.add_done_callback(self._serving.discard)

    async def _serve(self, stream: StreamKey, operation: Operation) -> None:
        try:
            handler = self._handlers.get(operation.channel)
            if handler is None:
                raise InvalidRequest(f"this node does not support the method {operation.channel}")
            reply = Reply(operation.id, payload=Unredacted(await handler(operation.payload)))
        except ClusterError as error:
            reply = Reply(operation.id, failure=failure_of(error))
        except Exception as error:  # a node of another release may send a request that this one cannot handle
            _log.exception(
                "a call forwarded by another node failed: %(channel)s", log_event("peer_call_failed", channel=operation.channel)
            )
            reply = Reply(operation.id, failure=failure_of(InvalidRequest(f"the call failed: {type(error).__name__}")))
        self._loop.answer_control(stream, reply)
