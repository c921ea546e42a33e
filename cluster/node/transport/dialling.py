"""Connection setup for a host with several addresses, some of which may be unresponsive."""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import socket
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from cluster.foundation.frozen_heap import drop_frames
from cluster.foundation.logs import log_event
from cluster.node.transport.patience import note_progress, suspended

LOOKUP_TIMEOUT_MS: Final = 20_000
"""The timeout of a DNS lookup. By default, a resolver waits 5 s for each of up to three servers."""
SLOW_LOOKUP_MS: Final = 1_000
"""A DNS lookup that takes longer is logged."""
T = TypeVar("T")
_log = logging.getLogger(__name__)
_closing: set[asyncio.Task[None]] = set()


async def dial(host: str, port: int, timeout_ms: float, connect: Callable[[str, int], Awaitable[T]]) -> T:
    """Call `connect` for each address of the host in turn, and return the first successful result.

    The timeout starts after the DNS lookup. Each address gets an equal share of the remaining time, so that an unresponsive one
    cannot use up the timeout on every dial.

    Raises ConnectionRefusedError if all addresses refused, and otherwise another OSError, such as TimeoutError or a name
    resolution error.
    """
    loop = asyncio.get_running_loop()
    addresses = await addresses_of(host, port)
    until_s = loop.time() + timeout_ms / 1000
    failure = OSError(f"{host} resolves to no address")

    try:
        for left, address in zip(range(len(addresses), 0, -1), addresses, strict=True):
            try:
                async with asyncio.timeout((until_s - loop.time()) / left):
                    connection = await connect(*address)
            except OSError as error:
                if left == len(addresses) or not isinstance(error, ConnectionRefusedError):
                    failure = error
            else:
                note_progress()
                return connection
        raise failure
    finally:
        del failure  # avoids a reference cycle through its traceback


def hang_up(writer: asyncio.StreamWriter) -> None:
    """Abort a connection. Its stream keeps the error that ended it, whose frames would keep the stream in turn."""
    writer.transport.abort()
    task = asyncio.create_task(_release_error(writer))
    _closing.add(task)
    task.add_done_callback(_closing.discard)


async def _release_error(writer: asyncio.StreamWriter) -> None:
    """Wait for the error, which a failed write delivers only later. Retrieving it frees asyncio's copy of the traceback."""
    try:
        await writer.wait_closed()
    except OSError as error:
        drop_frames(error)


async def addresses_of(host: str, port: int) -> list[tuple[str, int]]:
    """Resolve a host to its addresses, in dialing order. Raises OSError for an unknown name.

    An IP address is returned directly, without using a resolver thread.
    """
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return await _look_up(host, port)
    return [(host, port)]


async def _look_up(host: str, port: int) -> list[tuple[str, int]]:
    """Resolve a name. A slow resolver is not the peer's fault, so it never causes a TimeoutError."""
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    try:
        with suspended():
            async with asyncio.timeout(LOOKUP_TIMEOUT_MS / 1000):
                found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except TimeoutError:
        raise OSError(f"the DNS lookup of {host} got no response within {LOOKUP_TIMEOUT_MS} ms") from None

    took_ms = round((loop.time() - began_s) * 1000)
    if took_ms > SLOW_LOOKUP_MS:
        _log.warning(
            "the DNS lookup of %(host)s took %(took_ms)d ms, which delays every connection; check this machine's resolver",
            log_event("dns_slow", host=host, took_ms=took_ms),
        )
    return list(dict.fromkeys((str(address[0]), int(address[1])) for *_, address in found))
