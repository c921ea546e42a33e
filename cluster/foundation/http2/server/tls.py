"""The listener for a TLS port.

The first byte of a connection shows whether it uses TLS. A plaintext client gets an explanatory error, whereas asyncio's own
server would close the connection silently.

Invariant: a connection counts toward the server's limit even before its handshake completes, and the handshake has a timeout.
At the limit, a connection that has sent nothing is evicted, as on a plaintext port.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
import ssl
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Final, cast

from cluster.foundation.http2.dual_stack import bind_tcp, bindable_host, is_dual_stack
from cluster.foundation.http2.limits import BACKLOG
from cluster.foundation.http2.server import descriptor_reserve
from cluster.foundation.http2.server.protocol import ProtocolDetector
from cluster.foundation.logs import log_event

if TYPE_CHECKING:
    from cluster.foundation.http2.server.server import Http2Server

logger = logging.getLogger(__name__)

HANDSHAKE: Final = b"\x16"
"""The content type of the first TLS record (RFC 8446, section 5.1). No plaintext request starts with this byte."""
PAUSE_S: Final = 1.0
"""The delay after a failed accept."""
SHUTDOWN_S: Final = 1.0
"""How long a client may take to complete the TLS shutdown."""


class TlsListener:
    """A listener that accepts TLS connections, and detects clients that send plaintext by mistake.

    plain_text: the server that handles those clients.
    """

    def __init__(self, server: Http2Server, plain_text: Http2Server | None, tls: ssl.SSLContext) -> None:
        self._server = server
        self._plain_text = plain_text
        self._tls = tls
        self._sockets: list[socket.socket] = []
        self._tasks: set[asyncio.Task[None]] = set()
        """One task per listening socket, and one per connection that has not completed its handshake."""
        self._silent: dict[asyncio.Task[None], float] = {}
        """The connections that have sent nothing yet, oldest first, with the time of their accept."""

    async def listen(self, host: str, port: int, *, shared: bool = False) -> int:
        """Start accepting connections on one more address, and return the bound port. Raises OSError.

        shared: see `Http2Server.listen_too`.
        """
        host = bindable_host(host)
        addresses = await self._server.loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        first = len(self._sockets)
        try:
            for family, address in dict.fromkeys((each[0], each[4]) for each in addresses):
                if is_dual_stack(host):
                    self._sockets.append(bind_tcp(host, port, shared))
                    self._sockets[-1].listen(BACKLOG)
                else:
                    self._sockets.append(socket.create_server(address, family=family, backlog=BACKLOG, reuse_port=shared))
        except OSError:
            self.close()
            raise

        for listening in self._sockets[first:]:
            listening.setblocking(False)
            self._start(self._accept(listening))
        bound: int = self._sockets[first].getsockname()[1]
        return bound

    def close(self) -> None:
        """Stop accepting connections, and cancel the handshakes in progress."""
        for task in self._tasks:
            task.cancel()
        for listening in self._sockets:
            self._server.loop.remove_reader(listening)
            listening.close()
        self._sockets.clear()

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._server.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _has_room(self) -> bool:
        """Whether another connection may start its handshake. Evicts a silent connection if necessary."""
        if len(self._tasks) <= self._server.room:
            return True
        oldest = next(iter(self._silent), None)
        if oldest is None or (self._server.loop.time() - self._silent[oldest]) * 1000 < self._server.limits.silence_ms:
            return False
        del self._silent[oldest]
        oldest.cancel()
        return True

    async def _accept(self, listening: socket.socket) -> None:
        while True:
            try:
                accepted, _ = await self._server.loop.sock_accept(listening)
            except OSError as error:
                if error.errno != errno.ECONNABORTED:  # too many open files, for example
                    logger.error("cannot accept connections: %(why)s", log_event("accept_failed", why=error.strerror))
                    await asyncio.sleep(PAUSE_S)
                continue
            if not descriptor_reserve.is_spare(accepted.fileno()) and self._has_room():
                self._silent[self._start(self._open(accepted))] = self._server.loop.time()
            else:
                accepted.close()

    async def _open(self, accepted: socket.socket) -> None:
        """Detect whether a connection uses TLS, and pass it to the appropriate server."""
        loop = self._server.loop
        server = self._server
        timeout_s = self._server.limits.handshake_ms / 1000
        try:
            accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            try:
                async with asyncio.timeout(timeout_s):
                    first = await _first_byte(accepted)
            finally:
                self._silent.pop(cast("asyncio.Task[None]", asyncio.current_task()), None)
            if first == HANDSHAKE:
                await loop.connect_accepted_socket(
                    lambda: ProtocolDetector(server),
                    accepted,
                    ssl=self._tls,
                    ssl_handshake_timeout=timeout_s,
                    ssl_shutdown_timeout=SHUTDOWN_S,
                )
            elif first and (plain := self._plain_text) is not None:
                await loop.connect_accepted_socket(lambda: ProtocolDetector(plain), accepted)
            else:
                accepted.close()
        except (OSError, asyncio.CancelledError) as error:  # OSError includes handshake errors and TimeoutError
            logger.debug(
                "the handshake of a connection failed: %(why)s",
                log_event("handshake_failed", why=error or type(error).__name__),
            )
            accepted.close()


async def _first_byte(accepted: socket.socket) -> bytes:
    """Peek at the first byte of a connection. The result is empty if the client has closed it. Raises OSError."""
    loop = asyncio.get_running_loop()
    arrived = asyncio.Event()
    loop.add_reader(accepted, arrived.set)
    try:
        await arrived.wait()
    finally:
        loop.remove_reader(accepted)
    return accepted.recv(1, socket.MSG_PEEK)
