"""A gateway's typed gRPC services on a simulated node, without HTTP/2, threads or real time."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta
from typing import Any, Final, TypeVar, cast

from google.protobuf.wrappers_pb2 import StringValue

from cluster.foundation.http2.server.call import BidiStreamingMethod, Call, Method
from cluster.foundation.http2.status import Metadata, StatusCode
from cluster.foundation.session.operations import Operation
from cluster.ids import SYSTEM_SHARD, DocumentId, ShardId
from cluster.router.auth.identity import Caller
from cluster.router.backend import Backend, Deliver
from cluster.router.grpc.typed.service import TypedServices
from cluster.router.grpc.typed.translator import Translator
from cluster.router.port_state import PortState
from cluster.simulate.document_time import Arguments, DocumentTimeLoop
from cluster.simulate.node import SimulatedNode

T = TypeVar("T")
QUIET_S: Final = 0.001
"""The loop's clock advances only while nothing else can run, so any sleep outlasts all the work that is ready."""


class InlineLoop(DocumentTimeLoop):
    """An event loop that skips its sleeps, and does the work of threads itself. The node's clock stands still meanwhile."""

    def __init__(self) -> None:
        self._moment = datetime.fromtimestamp(0, UTC)
        super().__init__(lambda: self._moment, self._skip)

    def _skip(self, duration: timedelta) -> None:
        self._moment += duration

    def run_in_executor(self, executor: Any, func: Callable[[*Arguments], T], *args: *Arguments) -> asyncio.Future[T]:
        """Run a function in a task."""

        async def run() -> T:
            return func(*args)

        return self.create_task(run())


class RecordedCall:
    """A stand-in for `Call` whose client sends its requests, and then only listens.

    responses: the encoded responses.
    status: the code, message and trailers, or None while the call is open.
    """

    remaining_ms = None

    def __init__(self, who: str, method: Method, requests: Iterable[bytes], *, half_closes: bool) -> None:
        self.credentials = self.metadata = [("who", who)]
        self.headers: dict[bytes, bytes] = {}
        self.responses: list[bytes] = []
        self.status: tuple[StatusCode, str, Metadata] | None = None
        self._method = method
        self._requests = list(requests)
        self._half_closes = half_closes

    async def run(self) -> None:
        """Serve the call."""
        if isinstance(self._method, BidiStreamingMethod):
            await self._method.converse(cast(Call, self))
        else:
            await self._method.respond(self._requests.pop(), cast(Call, self))
        self.finish(StatusCode.OK)

    def peer(self) -> str:
        """See `Call`."""
        return "ipv4:127.0.0.1:1"

    def expect_silence(self) -> None:
        """See `Call`."""

    async def read(self) -> Any:
        """See `Call`."""
        assert isinstance(self._method, BidiStreamingMethod), "other methods receive their request as an argument"
        if self._requests:
            return self._method.decode(self._requests.pop(0))
        if not self._half_closes:
            await asyncio.Event().wait()
        return None

    async def write(self, message: Any, *rest: bytes) -> None:
        """See `Call`."""
        self.responses.append(b"".join((self._method.encode(message), *rest)))

    def answer(self, message: bytes) -> None:
        """See `Call`."""
        self.responses.append(message)

    def finish(self, code: StatusCode, details: str = "", metadata: Metadata = ()) -> None:
        """See `Call`."""
        self.status = self.status or (code, details, metadata)


class _Stream:
    """A `Stream` into a simulated node. wake: asks for the node to run."""

    follow = None

    def __init__(self, node: SimulatedNode, deliver: Deliver, wake: Callable[[], None]) -> None:
        self._node = node
        self._wake = wake
        self._number = node.open_stream(deliver)

    def submit(self, operations: list[Operation]) -> None:
        self._node.submit(self._number, operations, [])
        self._wake()

    def submit_to(self, part: int, operation: Operation) -> None:
        self._node.submit_to(self._number, ShardId(part), operation)
        self._wake()

    def grant(self, watch: int, credit_bytes: int) -> None:
        self._node.submit(self._number, [], [(watch, credit_bytes)])
        self._wake()

    def connection(self, principal: str, watch: int) -> str:
        return self._node.core.clients.streams.connection(self._number, principal, watch)

    def close(self) -> None:
        self._node.close_stream(self._number)
        self._wake()


class TypedGateway:
    """The typed services of a simulated node, for which it is also the `Backend` and the `Identity`. Needs an `InlineLoop`."""

    def __init__(self, node: SimulatedNode) -> None:
        self._node = node
        self._has_work = asyncio.Event()
        self.protocol = node.core.metadata.current.protocol
        self.parts = [shard for shard in node.core.replicas if shard != SYSTEM_SHARD]
        self._port = PortState(cast(Backend, self), self, clock_ms=lambda: node.now_ms, randomness=random.Random(0))
        self._services = TypedServices(node.core.metadata, node.core.programs, self._port)

    def open(self, deliver: Deliver, principal: str = "") -> _Stream:
        """See `Backend`."""
        return _Stream(self._node, deliver, self._has_work.set)

    def authenticate(self, peer: str, metadata: Any) -> Caller:
        """See `Identity`."""
        return Caller(dict(metadata)["who"])

    def translator_of(self, document: DocumentId) -> Translator:
        """The translator that serves a document."""
        return self._services.translators.find(document.space, StringValue(value=document.key).SerializeToString())

    def close(self) -> None:
        """Close the stream of unary calls."""
        self._port.unary.close()
        self._services.close()

    async def call(self, who: str, path: str, requests: list[bytes], *, half_closes: bool) -> RecordedCall:
        """Run a call until it ends, or else cancel it once it has received all that it can."""
        method = self._services.method(path)
        assert method is not None, f"{path} belongs to a typed service"
        call = RecordedCall(who, method, requests, half_closes=half_closes)
        task = asyncio.create_task(call.run())
        await self._settle()
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        await self._settle()
        return call

    async def _settle(self) -> None:
        while True:
            await asyncio.sleep(QUIET_S)
            if not self._has_work.is_set():
                return
            self._has_work.clear()
            self._node.run()
