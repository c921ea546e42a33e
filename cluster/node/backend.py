"""The gateway's interface to the node: passes client operations to the node core, and admin calls to `admin`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Protocol

from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Operation, Reply
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core import reopening
from cluster.node.loop import NodeLoop, monotonic_ms
from cluster.node.monitoring.call_latency import InFlightCalls, LatencyHistogram
from cluster.router.backend import Deliver, Follow, Stream
from cluster.shard.model.metadata_cache import MetadataCache

if TYPE_CHECKING:
    from cluster.node.telemetry.tracing import Tracing


class NodeStream:
    """A stream of operations into the node core. The loop's next turn processes all submitted operations together."""

    follow: Follow | None = None

    def __init__(self, loop: NodeLoop, deliver: Deliver) -> None:
        self._loop = loop
        self._number = loop.open_stream(deliver)

    def submit(self, operations: list[Operation]) -> None:
        self._loop.on_client(self._loop.core.submit, self._number, operations, monotonic_ms())

    def grant(self, watch: int, credit_bytes: int) -> None:
        self._loop.on_client(self._loop.core.clients.streams.grant, self._number, watch, credit_bytes)

    def submit_to(self, part: int, operation: Operation) -> None:
        """Implements `cluster.router.backend.Stream`. `part` is a shard ID."""
        self._loop.core.clients.streams.submit_to(self._number, ShardId(part), operation, monotonic_ms())
        self._loop.wake()

    def submit_to_node(self, node: NodeId, operation: Operation) -> None:
        """Submit an admin call to a specific node, regardless of which shards it leads."""
        self._loop.core.clients.streams.submit_to_node(self._number, node, operation, monotonic_ms())
        self._loop.wake()

    def reply(self, reply: Reply) -> None:
        """Respond to an operation without submitting it."""
        self._loop.on_client(self._loop.core.clients.streams.reply, self._number, reply)

    def connection(self, principal: str, watch: int) -> str:
        """See `cluster.router.backend.Stream`."""
        return self._loop.core.clients.streams.connection(self._number, principal, watch)

    def close(self) -> None:
        self._loop.close_stream(self._number)


class ClientStream(NodeStream):
    """An external client's stream, which also records the latency of each call."""

    def __init__(self, loop: NodeLoop, deliver: Deliver, times: LatencyHistogram) -> None:
        self._calls = InFlightCalls(times)

        def record_and_deliver(events: list[Reply | Delta]) -> None:
            if type(events[-1]) is Reply:  # replies come last, and most batches have only deltas
                self._calls.record_replies(events, monotonic_ms())
            deliver(events)

        super().__init__(loop, record_and_deliver)

    def submit(self, operations: list[Operation]) -> None:
        now_ms = monotonic_ms()
        self._calls.record_calls(operations, now_ms)
        self._loop.on_client(self._loop.core.submit, self._number, operations, now_ms)


class ScreenedStream:
    """A client's stream that was opened while a restored cluster was closed. Later streams need no check."""

    def __init__(self, stream: ClientStream, metadata: MetadataCache) -> None:
        self._stream = stream
        self._metadata = metadata
        self.grant = stream.grant
        self.connection = stream.connection
        self.close = stream.close

    @property
    def follow(self) -> Follow | None:
        return self._stream.follow

    def submit(self, operations: list[Operation]) -> None:
        if admitted := list(filter(self._screen, operations)):
            self._stream.submit(admitted)

    def submit_to(self, part: int, operation: Operation) -> None:
        if self._screen(operation):
            self._stream.submit_to(part, operation)

    def _screen(self, operation: Operation) -> bool:
        """Return whether an operation may pass, and reject it otherwise."""
        metadata = self._metadata.current
        if reopening.admits(metadata, operation):
            return True
        self._stream.reply(Reply(operation.id, failure=failure_of(reopening.closed_error(metadata))))
        return False


class Admin(Protocol):
    """The handler of admin calls; see `cluster.node.admin.service`."""

    async def call(self, method: str, request: dict[str, Any], principal: str) -> dict[str, Any]: ...

    async def call_at(self, node: str, method: str, request: dict[str, Any], principal: str) -> dict[str, Any]: ...


class NodeBackend:
    """The implementation of `cluster.router.backend.Backend` for a real node."""

    def __init__(
        self,
        loop: NodeLoop,
        admin: Admin,
        times: LatencyHistogram,
        ready: Callable[[], bool],
        tracing: Tracing | None = None,
    ) -> None:
        self._tracing = tracing
        self._loop = loop
        self._times = times
        self._admin = admin
        self._ready = ready

    def open(self, deliver: Deliver, principal: str = "") -> Stream:
        open_stream = ClientStream if self._tracing is None else self._tracing.open
        stream = open_stream(self._loop, deliver, self._times)
        metadata = self._loop.core.metadata
        return ScreenedStream(stream, metadata) if metadata.current.closed else stream

    @property
    def parts(self) -> list[int]:
        return [shard.shard for shard in self._loop.core.routing.map.shards if shard.shard != SYSTEM_SHARD]

    @property
    def protocol(self) -> int:
        return self._loop.core.metadata.current.protocol

    async def admin(self, method: str, request: dict[str, Any], principal: str, node: str = "") -> dict[str, Any]:
        if node:
            return await self._admin.call_at(node, method, request, principal)
        return await self._admin.call(method, request, principal)

    @property
    def ready(self) -> bool:
        return self._ready()


async def run_batch(loop: NodeLoop, operations: list[Operation], timeout_ms: float) -> list[Reply]:
    """Run operations with distinct IDs on one stream, and return the replies that arrive in time, in any order."""
    replies: list[Reply] = []
    complete = asyncio.Event()

    def deliver(events: list[Reply | Delta]) -> None:
        replies.extend(event for event in events if isinstance(event, Reply))
        if len(replies) >= len(operations):
            complete.set()

    stream = NodeStream(loop, deliver)
    try:
        stream.submit(operations)
        with suppress(TimeoutError):
            await asyncio.wait_for(complete.wait(), timeout_ms / 1000)
        return replies
    finally:
        stream.close()


async def run_operation(
    loop: NodeLoop, operation: Operation, timeout_ms: float, shard: ShardId | None = None, node: NodeId | None = None
) -> Reply:
    """Run one operation on the node's own behalf and return its reply.

    shard: the shard whose leader receives it; by default, the shard of the operation's document.
    node: a node that receives it instead.

    Raises TimeoutError, in which case the operation may or may not have taken effect.
    """
    answer: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()

    def deliver(events: list[Reply | Delta]) -> None:
        for event in events:
            if isinstance(event, Reply) and not answer.done():
                answer.set_result(event)

    stream = NodeStream(loop, deliver)
    try:
        if node is not None:
            stream.submit_to_node(node, operation)
        elif shard is None:
            stream.submit([operation])
        else:
            stream.submit_to(shard, operation)
        return await asyncio.wait_for(answer, timeout_ms / 1000)
    finally:
        stream.close()
