"""Dual-stack sockets: a listener on `::` also accepts IPv4, which Python's servers disable.

On a machine without IPv6, `::` means `0.0.0.0`, so that one configuration works everywhere.

Invariant: IPv4-mapped addresses (`::ffff:192.0.2.1`) never leave the code that reads them from a socket. Limits, loopback
checks and logs therefore see the same address on any listener.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
from collections.abc import Callable
from typing import Any, Final

from cluster.foundation.logs import log_event

_log = logging.getLogger(__name__)

MAPPED_PREFIX: Final = "::ffff:"


def is_dual_stack(host: str) -> bool:
    """Whether a listener on this host accepts both IPv6 and IPv4."""
    return ":" in host and not host.strip("0:")


def bindable_host(host: str) -> str:
    """Return the host to bind in order to listen on this one."""
    if is_dual_stack(host) and not socket.has_dualstack_ipv6():
        return "0.0.0.0"
    return host


def unmap_address(address: Any) -> tuple[str, int] | None:
    """Return the host and port of a socket address, with IPv4 in its usual form, or None if it is not an IP address."""
    if not isinstance(address, tuple):
        return None
    host, port = address[:2]
    if "." in host:
        host = host.removeprefix(MAPPED_PREFIX)
    return host, port


async def create_server(
    protocol: Callable[[], asyncio.BaseProtocol],
    host: str,
    port: int,
    *,
    reuse_port: bool = False,
    start_serving: bool = True,
    **options: Any,
) -> asyncio.Server:
    """Like the event loop's `create_server`, but dual-stack on `::`. Raises OSError. If cancelled, it keeps no port."""
    loop = asyncio.get_running_loop()
    host = bindable_host(host)
    # asyncio suspends after it starts serving, and a cancellation there would lose the server before anything can close it.
    if is_dual_stack(host):
        server = await loop.create_server(protocol, sock=bind_tcp(host, port, reuse_port), start_serving=False, **options)
    else:
        server = await loop.create_server(protocol, host, port, reuse_port=reuse_port, start_serving=False, **options)

    try:
        if start_serving:
            await server.start_serving()
    except BaseException:
        server.close()
        raise
    return server


def bind_both(unbound: socket.socket, host: str, port: int) -> None:
    """Bind an IPv6 socket on `::` to both families, or only to IPv6 if the port is taken on IPv4. Raises OSError."""
    unbound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, False)
    try:
        unbound.bind((host, port))
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        unbound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, True)
        unbound.bind((host, port))
        _log.warning("port %(port)d is taken on IPv4, so it is served only on IPv6", log_event("ipv4_port_taken", port=port))


def accepts_both(bound: socket.socket) -> bool:
    """Whether a socket that listens on `::` serves both IPv6 and IPv4."""
    return bound.family == socket.AF_INET6 and not bound.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY)


def bind_tcp(host: str, port: int, reuse_port: bool) -> socket.socket:
    """Return a TCP socket that is bound on `::`, and does not listen yet. Raises OSError."""
    # asyncio disables Nagle's algorithm only on sockets that name their protocol.
    listening = socket.socket(socket.AF_INET6, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, True)
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, reuse_port)
        bind_both(listening, host, port)
    except OSError as error:
        listening.close()
        raise OSError(error.errno, f"cannot bind [{host}]:{port}: {error.strerror}") from None
    return listening
