"""Connection setup for a host with several addresses, some of which may be unresponsive."""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from collections.abc import Awaitable, Callable
from typing import TypeVar

from cluster.foundation.frozen_heap import drop_frames

T = TypeVar("T")


async def dial(host: str, port: int, timeout_ms: float, connect: Callable[[str, int], Awaitable[T]]) -> T:
    """Call `connect` for each address of the host in turn, and return the first successful result.

    Each address gets an equal share of the remaining time, so that an unresponsive one cannot use up the timeout on every dial.
    Raises ConnectionRefusedError if all addresses refused, and otherwise another OSError, such as TimeoutError or a name
    resolution error.
    """
    loop = asyncio.get_running_loop()
    until_s = loop.time() + timeout_ms / 1000
    addresses = await addresses_of(host, port)
    failure = OSError(f"{host} resolves to no address")

    try:
        for left, address in zip(range(len(addresses), 0, -1), addresses, strict=True):
            try:
                async with asyncio.timeout((until_s - loop.time()) / left):
                    return await connect(*address)
            except OSError as error:
                if left == len(addresses) or not isinstance(error, ConnectionRefusedError):
                    failure = error
        raise failure
    finally:
        del failure  # avoids a reference cycle through its traceback


def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Abort a connection. A reader keeps its error, whose frames would keep the reader in turn."""
    writer.transport.abort()
    asyncio.get_running_loop().call_soon(_release_error, reader)  # the error of a failed write arrives only then


def _release_error(reader: asyncio.StreamReader) -> None:
    if (error := reader.exception()) is not None:
        drop_frames(error)


async def addresses_of(host: str, port: int) -> list[tuple[str, int]]:
    """Resolve a host to its addresses, in dialing order. Raises OSError for an unknown name.

    An IP address is returned directly, without using a resolver thread.
    """
    try:
        ipaddress.ip_address(host)
    except ValueError:
        found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        return list(dict.fromkeys((str(address[0]), int(address[1])) for *_, address in found))
    return [(host, port)]
