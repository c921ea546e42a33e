"""Makes gRPC calls on asyncio: the client's side of `server.py`.

Everything that is called in one turn of the loop leaves in one write, and all answers of one read are handed out at once. A
call needs neither a thread nor a task.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import Any, Final

from cluster.http2.client_call import CLOSED, Call, NotTaken, StreamCall, decoded
from cluster.http2.client_link import ClientLink
from cluster.http2.dialling import reason_of
from cluster.http2.headers import Malformed
from cluster.http2.limits import Http2Limits
from cluster.http2.messages import framed, request_headers, timeout_header
from cluster.http2.status import Metadata, RpcError, StatusCode

CONNECT_S: Final = 20.0
"""How long a connection may take to open. Calls have time limits of their own."""
HEADS_REMEMBERED_MAX: Final = 1024

Dial = Callable[[Callable[[], asyncio.Protocol]], Awaitable[None]]
"""Opens a connection for the protocol that it is given. Raises OSError."""


class Http2Channel:
    """Calls to one server, over one connection. It opens at the first call, and again after it has ended.

    address: as errors show it. dial: see `Dial`. scheme, authority: of the requests. message_bytes_max: one answer.
    """

    def __init__(
        self, address: str, dial: Dial, *, scheme: str, authority: str, limits: Http2Limits, message_bytes_max: int
    ) -> None:
        self._address = address
        self._dial = dial
        self._scheme = scheme
        self._authority = authority
        self._limits = limits
        self._message_bytes_max = message_bytes_max
        self._link: ClientLink | None = None
        self._links: set[ClientLink] = set()
        """With those that take no new calls, and serve the ones under way."""
        self._opening: asyncio.Task[ClientLink | OSError] | None = None
        self._closed = False
        self._heads: dict[tuple[str, Metadata], bytes] = {}

    @property
    def heard_s(self) -> float:
        """When the server last sent anything, by the clock of the event loop. Below 0 if there is no connection."""
        return -1.0 if self._link is None else self._link.connection.heard_ms / 1000

    def stream(
        self, method: str, encode: Callable[[Any], bytes], decode: Callable[[bytes], Any], metadata: Metadata = ()
    ) -> StreamCall:
        """A call with messages in both directions. method: its path."""
        return StreamCall(self, lambda: self._head(method, metadata), encode, decode)

    async def call(
        self,
        method: str,
        request: bytes,
        decode: Callable[[bytes], Any],
        metadata: Metadata = (),
        timeout_s: float | None = None,
    ) -> Any:
        """A call with one message in each direction. If the server has not looked at it, it is made once more.

        Raises RpcError.
        """
        data = framed(request)
        del request  # or a large one would be here twice
        head = self._head(method, metadata)
        deadline_s = math.inf
        if timeout_s is not None:
            head += timeout_header(max(1, math.ceil(timeout_s * 1000)))
            deadline_s = asyncio.get_running_loop().time() + timeout_s
        again = False
        while True:
            link = self._link
            if link is None or link.connection.leaving:
                link = await self.connected(deadline_s)
            call = Call()
            call.begin(link, head, data)
            if timeout_s is not None:
                call.deadline_s = deadline_s
                link.limit(call)
            try:
                return decoded(await call.answer(), decode)
            except RpcError:
                if again or not isinstance(call.outcome, NotTaken):
                    raise
                again = True
            finally:
                call.cancel()  # if whoever waits was cancelled
                link.unlimit(call)

    async def close(self) -> None:
        """End the connection, and the calls under way."""
        self._closed = True
        if self._opening is not None:
            self._opening.cancel()
            await asyncio.gather(self._opening, return_exceptions=True)
        links = list(self._links)
        for link in links:
            link.close()
        await asyncio.gather(*(link.gone for link in links))  # the event loop may end next

    async def __aenter__(self) -> Http2Channel:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def connected(self, deadline_s: float = math.inf) -> ClientLink:
        """The connection for the next call. Raises RpcError."""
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
            raise RpcError(StatusCode.DEADLINE_EXCEEDED, f"{self._address} took no connection in time") from None
        if opening.cancelled():  # by `close`, before it began
            raise RpcError(*CLOSED)
        opened = opening.result()
        if isinstance(opened, OSError):
            raise RpcError(StatusCode.UNAVAILABLE, f"cannot connect to {self._address}: {reason_of(opened)}") from opened
        if not opened.connection.takes_requests:
            raise RpcError(StatusCode.UNAVAILABLE, f"{self._address} has ended the connection at once: {opened.why}")
        return opened

    async def _open(self) -> ClientLink | OSError:
        """Open a connection, or say why there is none."""
        loop = asyncio.get_running_loop()
        link = ClientLink(self._address, self._limits, self._message_bytes_max, loop, self._forget)
        try:
            async with asyncio.timeout(CONNECT_S):
                await self._dial(lambda: link)
        except OSError as error:
            return error
        except asyncio.CancelledError:  # by `close`
            link.given_up()
            return OSError("it was given up")
        finally:
            self._opening = None
        if link.connection.takes_requests:
            self._link = link
            self._links.add(link)
        return link

    def _forget(self, link: ClientLink) -> None:
        if self._link is link:
            self._link = None
        if link.connection.over:
            self._links.discard(link)

    def _head(self, method: str, metadata: Metadata) -> bytes:
        """The headers of a call, which are the same for most."""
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
