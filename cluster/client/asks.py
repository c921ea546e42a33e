"""The client API for asks, which are requests from documents to users and workers. A client receives those for its principal.

    async for ask in client.asks("shop", take=8):
        receipt = await charge(ask.request, idempotency_key=ask.id)
        await ask.answer(receipt)

Delivery is at least once. After a disconnect, a lease expiry or a leader change, an ask may be redelivered to this or another
client. Its ID stays the same, so use the ID as an idempotency key.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import msgspec

from cluster.client.connection.driver import Connection
from cluster.client.connection.heartbeat import monitor
from cluster.client.credentials import Metadata
from cluster.client.failures import error_of_rpc, is_inconclusive
from cluster.errors import AskClosed, DocumentDeleted, Unavailable
from cluster.foundation.http2.client.call import StreamCall
from cluster.foundation.http2.client.channel import Http2Channel
from cluster.foundation.http2.status import RpcError
from cluster.ids import DocumentId
from cluster.v1 import documents_pb2 as wire

METHOD: Final = "/cluster.v1.DocumentService/Work"
RETRY_S: Final = 0.05
AFTER_MAX: Final = timedelta(hours=1)
"""The longest redelivery delay that gateways accept."""

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_decode = msgspec.json.decode

Reply = Callable[[str, str, str, Any], Awaitable[Any]]
"""Client.answer or Client.refuse."""


class Ask:
    """A request from a document. This client holds a lease on the request, which is redelivered if the lease expires.

    document: the document that issued the ask.
    id: the ask's ID, which is the same on every delivery.
    request: the decoded request.
    handler: the handler that receives the answer.
    deadline: when the ask expires if it is not answered.
    attempt: how many times the shard's current leader has delivered the ask.
    age: the time since that leader first delivered the ask.
    traceparent: the trace context of the command that issued the ask, if it was traced.
    """

    __slots__ = (
        "_answer",
        "_finish",
        "_interrupted",
        "_lost",
        "_refuse",
        "age",
        "attempt",
        "deadline",
        "document",
        "handler",
        "id",
        "request",
        "traceparent",
    )

    def __init__(self, leased: wire.LeasedAsk, answer: Reply, refuse: Reply, finish: Callable[[Ask, int], None]) -> None:
        self.document = DocumentId(leased.document.space, leased.document.key)
        self.id = leased.ask
        self.request: Any = _decode(leased.request)
        self.handler = leased.handler
        self.deadline = _EPOCH + timedelta(milliseconds=leased.deadline_ms)
        self.attempt = leased.attempt
        self.age = timedelta(milliseconds=leased.age_ms)
        self.traceparent = leased.traceparent
        # For `worker_runner`.
        self._lost = leased.lost
        self._interrupted = leased.interrupted
        self._answer = answer
        self._refuse = refuse
        self._finish = finish

    async def answer(self, value: Any) -> bool:
        """Answer the ask. Returns False if it was already answered or has expired.

        A result of False is not an error, because an ask may be delivered more than once. Other failures raise the same errors
        as Client.answer. If the handler refuses the answer, you may send a different one.
        """
        return await self._reply(self._answer, value)

    async def refuse(self, reason: str) -> bool:
        """Close the ask without answering it. The handler receives an empty Maybe, with the reason in `ctx.refused`. Returns
        False if the ask was already closed. Raises the same errors as Client.refuse.
        """
        return await self._reply(self._refuse, reason)

    async def _reply(self, reply: Reply, value: Any) -> bool:
        try:
            await reply(self.document.space, self.document.key, self.id, value)
        except AskClosed:
            self._finish(self, 0)
            return False
        except DocumentDeleted:
            self._finish(self, 0)  # otherwise it would occupy a slot permanently
            raise
        self._finish(self, 0)
        return True

    def release(self, after: timedelta = timedelta()) -> None:
        """Release the ask unanswered, so that it can be redelivered immediately or after a delay of up to one hour."""
        self._finish(self, min(max(after, timedelta()), AFTER_MAX) // timedelta(milliseconds=1))

    def __repr__(self) -> str:
        return f"Ask({self.document}, {self.id}, attempt={self.attempt})"


class Asks:
    """A stream of the asks in one space, for use with `async for`. It ends when the client closes or the loop exits."""

    def __init__(
        self,
        connection: Connection,
        answer: Reply,
        refuse: Reply,
        space: str,
        take: int,
        lease: timedelta,
        undoes: bool = False,
    ) -> None:
        self._connection = connection
        self._answer = answer
        self._refuse = refuse

        self._opening = wire.WorkRequest()
        self._opening.open.space = space
        self._opening.open.take = take
        self._opening.open.undoes = undoes
        self._opening.open.lease_ms = lease // timedelta(milliseconds=1)

        self._finished: list[tuple[Ask, int]] = []  # each with its redelivery delay in milliseconds
        self._newer_token = ""
        self._news = asyncio.Event()
        self._is_open = False
        self._starting: list[Ask] = []
        self._unconfirmed: dict[str, asyncio.Event] = {}

    def _finish(self, ask: Ask, after_ms: int) -> None:
        self._connection.check_use()
        self._finished.append((ask, after_ms))
        self._news.set()

    async def _announce(self, ask: Ask) -> None:
        """Tell the gateway that an attempt starts, so that it counts as lost if this process dies.

        Returns when the gateway has confirmed it or the stream has ended. Another task must be iterating.
        """
        if self._is_open:
            self._starting.append(ask)
            self._news.set()
            await self._unconfirmed.setdefault(ask.id, asyncio.Event()).wait()

    def _confirm(self, ids: Iterable[str]) -> None:
        for id in ids:
            if (confirmed := self._unconfirmed.pop(id, None)) is not None:
                confirmed.set()

    def _on_token_renewed(self, token: str) -> None:
        self._newer_token = token
        self._news.set()

    async def __aiter__(self) -> AsyncGenerator[Ask, None]:
        """Yield asks, reconnecting when a stream breaks. Raises the error if the cluster rejects the request."""
        renewed = False
        while True:
            line = self._connection.further_line()
            if line is None:
                await asyncio.sleep(RETRY_S)
                continue
            metadata: Metadata = ()
            try:
                metadata = await self._connection.metadata()
                async for ask in self._stream(line.channel, metadata):
                    renewed = False
                    yield ask
            except RpcError as failed:
                error = error_of_rpc(failed)
                may_help = self._connection.refused(metadata, error)
                if not is_inconclusive(error):
                    if renewed or not may_help:
                        raise error from None
                    renewed = True
            except Unavailable:
                pass
            finally:
                await self._connection.lines.leave(line)
            await asyncio.sleep(RETRY_S)

    async def _stream(self, channel: Http2Channel, metadata: Metadata) -> AsyncGenerator[Ask, None]:
        """Yield the asks of one stream. Asks that were finished on an earlier stream are not reported on this one."""
        self._finished = []
        self._newer_token = ""
        call = channel.stream(METHOD, wire.WorkRequest.SerializeToString, wire.WorkResponse.FromString, metadata)
        tasks: list[asyncio.Task[None]] = []

        try:
            await call.write(self._opening)
            self._connection.renewal.further.add(self._on_token_renewed)
            self._connection.on_end.add(call.cancel)
            tasks.append(asyncio.ensure_future(self._tell(call)))

            while True:
                response = await call.read()
                if response is None:
                    raise Unavailable("the stream ended")

                if not self._is_open:
                    self._is_open = True
                    tasks.append(asyncio.ensure_future(monitor(call, lambda: call.write_nowait(wire.WorkRequest(probe=True)))))
                self._confirm(response.confirmed)
                for leased in response.asks:
                    yield Ask(leased, self._answer, self._refuse, self._finish)
        finally:
            self._is_open = False
            self._starting = []
            self._confirm(list(self._unconfirmed))
            self._connection.renewal.further.discard(self._on_token_renewed)
            self._connection.on_end.discard(call.cancel)
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            call.cancel()

    async def _tell(self, call: StreamCall) -> None:
        """Send refreshed tokens to the gateway, announce attempts, and report finished asks so that it delivers more."""
        while True:
            await self._news.wait()
            self._news.clear()
            finished = self._finished
            starting = self._starting
            token = self._newer_token
            self._finished = []
            self._starting = []
            self._newer_token = ""
            if finished or starting or token:
                frame = wire.WorkRequest(token=token)
                frame.finished.extend(reference_to(*each) for each in finished)
                frame.starting.extend(map(reference_to, starting))
                await call.write(frame)


def reference_to(ask: Ask, after_ms: int = 0) -> wire.AskReference:
    """Return the reference to an ask in a `WorkRequest`."""
    document = wire.Document(space=ask.document.space, key=ask.document.key)
    return wire.AskReference(document=document, ask=ask.id, after_ms=after_ms)
