"""Hedging against an unresponsive gateway by health-checking the others.

A silent gateway may be hung or merely busy. The client therefore keeps its stream and sends health checks to other gateways,
and switches only if one responds before the silent gateway does. In a busy cluster both are slow, and the existing connection
has a head start. A wrong guess costs one connection, and concurrent connection attempts are limited.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from cluster.client.connection.connect_limiter import ConnectLimiter
from cluster.client.connection.pool import ConnectionPool, PooledConnection
from cluster.errors import Unavailable
from cluster.foundation.http2.client.channel import Http2Channel
from cluster.foundation.http2.status import RpcError
from cluster.foundation.session.client_gateways import Gateways

logger = logging.getLogger(__name__)

HEALTH_METHOD: Final = "/grpc.health.v1.Health/Check"
SERVING: Final = b"\x08\x01"
"""An encoded `HealthCheckResponse` with the status SERVING, the only part of that protocol that this client needs."""
ANSWER_S: Final = 1.0
PAUSE_S: Final = 0.5
"""The delay between rounds of health checks when no gateway is serving."""


class GatewayHedge:
    """A background search for a healthy gateway while the current one is unresponsive.

    is_silent: returns whether a connection is still in use and its gateway has still not responded.
    move: switches the session to the gateway at an address.
    """

    def __init__(
        self,
        gateways: Gateways,
        lines: ConnectionPool,
        is_silent: Callable[[PooledConnection], bool],
        move: Callable[[str], None],
    ) -> None:
        self._gateways = gateways
        self._lines = lines
        self._is_silent = is_silent
        self._move = move
        self._openings = ConnectLimiter.of_this_loop()
        self._search: asyncio.Task[None] | None = None
        self._found: PooledConnection | None = None
        """The connection to the new gateway, held until the session opens a stream on it."""

    def look(self, present: PooledConnection) -> None:
        """Start searching for another gateway, unless a search is already running."""
        if self._search is None or self._search.done():
            self._search = asyncio.ensure_future(self._look(present))

    async def let_go(self) -> None:
        """Release the held connection, once the session has a new stream or no longer needs one."""
        found = self._found
        self._found = None
        if found is not None:
            await self._lines.leave(found)

    async def stop(self) -> None:
        """Cancel the search."""
        # Avoids a reference cycle through the task's exception.
        search = self._search
        self._search = None
        if search is not None:
            search.cancel()
            await asyncio.gather(search, return_exceptions=True)
        await self.let_go()

    async def _look(self, present: PooledConnection) -> None:
        while self._is_silent(present):
            for address in self._others(present.address):
                permit = await self._openings.acquire()
                try:
                    if not self._is_silent(present) or await self._try(address, present):
                        return
                finally:
                    permit.release()
            await asyncio.sleep(PAUSE_S)

    def _others(self, here: str) -> list[str]:
        """Return the addresses to probe, best first. The current address is included in case it belongs to a load balancer."""
        now_ms = asyncio.get_running_loop().time() * 1000
        given = [address for address in self._gateways.next_given if address != here]
        return [*given, *self._gateways.spare(now_ms), here]

    async def _try(self, address: str, present: PooledConnection) -> bool:
        """Switch to this gateway if it is serving and the current one is still silent. Returns whether the search is over."""
        try:
            line = self._lines.take(address, beside=present)
        except Unavailable:
            return False  # the address is malformed
        try:
            if not await _serves(line.channel):
                return False
            if self._is_silent(present):
                logger.info("gateway %s is unresponsive; switching to %s", present.address, address)
                await self.let_go()
                self._found = line
                self._move(address)
            return True
        finally:
            if line is not self._found:
                await self._lines.leave(line)


async def _serves(channel: Http2Channel) -> bool:
    try:
        return bool(await channel.call(HEALTH_METHOD, b"", bytes, timeout_s=ANSWER_S) == SERVING)
    except RpcError:
        return False
