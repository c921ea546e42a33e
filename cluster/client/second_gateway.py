"""Finds another gateway while the present one says nothing.

The silent one may hang, or only be busy. So the client connects to another one beside it, and asks there whether that gateway
serves clients. It moves if the answer comes before any word of the silent one. In a busy cluster both are slow, and the
connection that is there already is ahead. A wrong guess costs one connection, and few of them open at the same time.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from cluster.client.lines import Line, Lines
from cluster.client.openings import Openings
from cluster.errors import Unavailable
from cluster.http2.client import Http2Channel
from cluster.http2.status import RpcError
from cluster.session.client_gateways import Gateways

logger = logging.getLogger(__name__)

HEALTH_METHOD: Final = "/grpc.health.v1.Health/Check"
SERVING: Final = b"\x08\x01"
"""A `HealthCheckResponse` with the status SERVING. This client needs no other part of that protocol."""
ANSWER_S: Final = 1.0
PAUSE_S: Final = 0.5
"""Between two rounds through all gateways, none of which serves clients."""


class SecondGateway:
    """Looks for a gateway beside the present one.

    is_silent: whether the connection over a line is still in use, and its gateway has said nothing yet. move: leaves it for the
    gateway at an address.
    """

    def __init__(
        self, gateways: Gateways, lines: Lines, is_silent: Callable[[Line], bool], move: Callable[[str], None]
    ) -> None:
        self._gateways = gateways
        self._lines = lines
        self._is_silent = is_silent
        self._move = move
        self._openings = Openings.of_this_loop()
        self._search: asyncio.Task[None] | None = None
        self._found: Line | None = None
        """The connection to the next gateway, until a stream of the session opens there."""

    def look(self, present: Line) -> None:
        """Begin to look for another gateway, unless that goes on already."""
        if self._search is None or self._search.done():
            self._search = asyncio.ensure_future(self._look(present))

    async def let_go(self) -> None:
        """The session has a stream of its own again, or needs none."""
        found, self._found = self._found, None
        if found is not None:
            await self._lines.leave(found)

    async def stop(self) -> None:
        """Look no further."""
        search, self._search = self._search, None  # or its error would keep this object, and this object the error
        if search is not None:
            search.cancel()
            await asyncio.gather(search, return_exceptions=True)
        await self.let_go()

    async def _look(self, present: Line) -> None:
        while self._is_silent(present):
            for address in self._others(present.address):
                turn = await self._openings.turn()
                try:
                    if not self._is_silent(present) or await self._try(address, present):
                        return
                finally:
                    turn.over()
            await asyncio.sleep(PAUSE_S)

    def _others(self, here: str) -> list[str]:
        """Where to ask, best first. Behind a load balancer the address of the present gateway may lead to another one."""
        now_ms = asyncio.get_running_loop().time() * 1000
        given = [address for address in self._gateways.next_given if address != here]
        return [*given, *self._gateways.spare(now_ms), here]

    async def _try(self, address: str, present: Line) -> bool:
        """Move to this gateway if it serves clients before the present one says a word. Returns whether the search is over."""
        try:
            line = self._lines.take(address, beside=present)
        except Unavailable:
            return False  # the address cannot be one
        try:
            if not await _serves(line.channel):
                return False
            if self._is_silent(present):
                logger.info("%s says nothing, and %s serves clients", present.address, address)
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
