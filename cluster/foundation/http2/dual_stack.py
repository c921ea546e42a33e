"""Dual-stack sockets: a listener on `::` also accepts IPv4, which Python's servers disable.

Invariant: IPv4-mapped addresses (`::ffff:192.0.2.1`) never leave the code that reads them from a socket. Limits, loopback
checks and logs therefore see the same address on any listener.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from typing import Any, Final

MAPPED_PREFIX: Final = "::ffff:"


def is_dual_stack(host: str) -> bool:
    """Whether a listener on this host accepts both IPv6 and IPv4."""
    return ":" in host and not host.strip("0:")


def unmap_address(address: Any) -> tuple[str, int] | None:
    """Return the host and port of a socket address, with IPv4 in its usual form, or None if it is not an IP address."""
    if not isinstance(address, tuple):
        return None
    host, port = address[:2]
    return host.removeprefix(MAPPED_PREFIX) if "." in host else host, port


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
    # asyncio suspends after it starts serving, and a cancellation there would lose the server before anything can close it.
    if is_dual_stack(host):
        server = await loop.create_server(protocol, sock=_bind(host, port, reuse_port), start_serving=False, **options)
    else:
        server = await loop.create_server(protocol, host, port, reuse_port=reuse_port, start_serving=False, **options)

    try:
        if start_serving:
            await server.start_serving()
    except BaseException:
        server.close()
        raise
    return server


def _bind(host: str, port: int, reuse_port: bool) -> socket.socket:
    # asyncio disables Nagle's algorithm only on sockets that name their protocol.
    listening = socket.socket(socket.AF_INET6, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, True)
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, reuse_port)
        listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, False)
        listening.bind((host, port))
    except OSError as error:
        listening.close()
        raise OSError(error.errno, f"cannot bind [{host}]:{port}: {error.strerror}") from None
    return listening
