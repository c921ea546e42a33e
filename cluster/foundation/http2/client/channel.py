"""A gRPC client for asyncio, the counterpart of `server.py`.

All calls from one event-loop iteration are sent in one write, and all responses from one read are dispatched together. A call
needs neither a thread nor a task.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import Any, Final

from cluster.foundation.http2.client.call import CLOSED, Call, StreamCall, UnprocessedOutcome, decode_response
from cluster.foundation.http2.client.dialling import Dialer, DialProgress, reason_of
from cluster.foundation.http2.client.link import ClientLink
from cluster.foundation.http2.headers import Malformed
from cluster.foundation.http2.limits import Http2Limits
from cluster.foundation.http2.messages import frame_message, request_headers, timeout_header
from cluster.foundation.http2.status import Metadata, RpcError, StatusCode

CONNECT_S: Final = 20.0
"""The connect timeout. Calls have their own deadlines."""
HEADS_REMEMBERED_MAX: Final = 1024

Dial = Callable[[Callable[[], asyncio.Protocol]], Awaitable[None]]
"""Opens a connection, given a protocol factory. Raises OSError."""


class Http2Channel:
    """A gRPC channel to one server over a single connection, which opens on the first call and reopens on demand.

    address: the server's address, for error messages.
    dial: opens the connection.
    scheme, authority: the pseudo-headers of each request.
    message_bytes_max: the size limit of one response message.
    """

    def __init__(
        self, address: str, dial: Dial, *, scheme: str, authority: str, limits: Http2Limits, message_bytes_max: int
    ) -> None:
        self._address = address
        self._dial = dial
        self.progress = dial.progress if isinstance(dial, Dialer) else DialProgress()
        self._scheme = scheme
        self._authority = authority
        self._limits = limits
        self._message_bytes_max = message_bytes_max
        self._link: ClientLink | None = None
        self._links: set[ClientLink] = set()
        """All open connections, including those that are draining."""
        self._opening: asyncio.Task[ClientLink | OSError] | None = None
        self._was_established = False
        self._closed = False
        self._heads: dict[tuple[str, Metadata], bytes] = {}

    @property
    def was_established(self) -> bool:
        """Whether the server spoke HTTP/2 on the latest connection, which rules out a TLS problem."""
        return self._was_established if self._link is None else self._link.connection.is_established

    def stream(
        self, method: str, encode: Callable[[Any], bytes], decode: Callable[[bytes], Any], metadata: Metadata = ()
    ) -> StreamCall:
        """Create a bidirectional streaming call. `method` is the request path."""
        return StreamCall(self, lambda: self._head(method, metadata), encode, decode)

    async def call(
        self,
        method: str,
        request: bytes,
        decode: Callable[[bytes], Any],
        metadata: Metadata = (),
        timeout_s: float | None = None,
    ) -> Any:
        """Make a unary call, and retry it once if the server refused the stream without processing it.

        Raises RpcError.
        """
        data = frame_message(request)
        del request  # avoid holding two copies of a large request
        head = self._head(method, metadata)
        deadline_s = math.inf
        if timeout_s is not None:
            head += timeout_header(max(1, math.ceil(timeout_s * 1000)))
            deadline_s = asyncio.get_running_loop().time() + timeout_s

        again = False
        while True:
            link = self._link
            if link is None or link.connection.leaving:
                link = await self.ensure_connected(deadline_s)
            call = Call()
            call.begin(link, head, data)
            if timeout_s is not None:
                call.deadline_s = deadline_s
                link.limit(call)
            try:
                return decode_response(await call.answer(), decode)
            except RpcError:
                if again or not isinstance(call.outcome, UnprocessedOutcome):
                    raise
                again = True
            finally:
                call.cancel()  # in case the awaiting task was cancelled
                link.unlimit(call)

    async def close(self) -> None:
        """Close all connections and cancel the calls in progress."""
        self._closed = True
        if self._opening is not None:
            self._opening.cancel()
            await asyncio.gather(self._opening, return_exceptions=True)
        links = list(self._links)
        for link in links:
            link.close()
        await asyncio.gather(*(link.gone for link in links))  # the event loop may stop right after this

    async def __aenter__(self) -> Http2Channel:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def ensure_connected(self, deadline_s: float = math.inf) -> ClientLink:
        """Return the connection for the next call, and open one if necessary. Raises RpcError."""
        if self._closed:
            raise RpcError(*CLOSED)
        if self._link is not None and not self._link.connection.leaving:
            return self._link

        if self._opening is None:
            self._opening = asyncio.get_running_loop().create_task(self._open())
        opening = self._opening
        try:
            async with asyncio.timeout_at(None if deadline_s == math.inf else deadline_s):
                await asyncio.wait([opening])
        except TimeoutError:
            why = self.progress.slow_lookup or f"timed out connecting to {self._address}"
            raise RpcError(StatusCode.DEADLINE_EXCEEDED, why) from None
        if opening.cancelled():  # by `close`, before the task started
            raise RpcError(*CLOSED)

        opened = opening.result()
        if isinstance(opened, OSError):
            raise RpcError(StatusCode.UNAVAILABLE, f"cannot connect to {self._address}: {reason_of(opened)}") from opened
        if not opened.connection.takes_requests:
            raise RpcError(StatusCode.UNAVAILABLE, f"{self._address} closed the connection immediately: {opened.why}")
        return opened

    async def _open(self) -> ClientLink | OSError:
        """Open a connection, and return it or the error."""
        loop = asyncio.get_running_loop()
        link = ClientLink(self._address, self._limits, self._message_bytes_max, loop, self._forget)
        self._was_established = False

        try:
            async with asyncio.timeout(CONNECT_S):
                await self._dial(lambda: link)
        except OSError as error:
            if self.progress.resolving:
                return OSError(self.progress.slow_lookup)
            return error
        except asyncio.CancelledError:  # by `close`
            link.given_up()
            return OSError("the connection attempt was cancelled")
        finally:
            self._opening = None

        if link.connection.takes_requests:
            self._link = link
            self._links.add(link)
        return link

    def _forget(self, link: ClientLink) -> None:
        if self._link is link:
            self._link = None
            self._was_established = link.connection.is_established
        if link.connection.over:
            self._links.discard(link)

    def _head(self, method: str, metadata: Metadata) -> bytes:
        """Return the request's header block. It is cached, because most calls have the same headers."""
        metadata = tuple(metadata)
        head = self._heads.get((method, metadata))
        if head is None:
            try:
                head = request_headers(method, self._scheme, self._authority, metadata)
            except Malformed as error:
                raise RpcError(StatusCode.INTERNAL, str(error)) from None
            if len(self._heads) >= HEADS_REMEMBERED_MAX:
                self._heads.clear()
            self._heads[method, metadata] = head
        return head
