"""Moves a session to another gateway when its gateway is overloaded or cannot reach a leader, or all configured ones fail.

The current gateway suggests alternatives, and `cluster.foundation.session.client_gateways` selects among them. This module
checks that the selected gateway accepts connections, and then ends the current stream.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable

from cluster.foundation.http2.addresses import split_address
from cluster.foundation.session.client_gateways import Gateways
from cluster.foundation.session.operations import Failure

logger = logging.getLogger(__name__)

CONNECT_TIMEOUT_S = 1.0


class Redirects:
    """The handler of gateway redirects for one session, which probes the suggested gateways before switching.

    leave: called with a gateway's address. If the session has a stream to that gateway, it ends the stream. The session then
    reconnects to the next address.
    """

    def __init__(self, gateways: Gateways, leave: Callable[[str], None]) -> None:
        self._gateways = gateways
        self._leave = leave
        self._task: asyncio.Task[None] | None = None

    def consider(self, refusal: Failure, here: str) -> None:
        """Move to one of the gateways that a failed operation suggests for reaching the leader."""
        named = refusal.details.get("gateways", "")
        if named:
            self.go_on(named.split(","), here, refusal.message)
        elif self._gateways.open_to([here], "", _now_ms()) and (self._task is None or self._task.done()):
            self._task = asyncio.ensure_future(self._move([], here))  # a router names no alternative

    def go_on(self, named: Iterable[str], here: str, why: str) -> None:
        """Start moving to one of the `named` gateways, skipping those that the client has recently left.

        here: the address of the current gateway.
        """
        if self._task is not None and not self._task.done():
            return
        open_to = self._gateways.open_to(named, here, _now_ms())
        if open_to:
            logger.info("%s: %s", here, why)
            self._task = asyncio.ensure_future(self._move(open_to, here))

    def approach(self, leader: str, here: str) -> None:
        """Start moving to the gateway of a leader. The session stays at `here`, undisturbed, if that is unreachable."""
        if (self._task is None or self._task.done()) and self._gateways.approach(leader, here, _now_ms()):
            self._task = asyncio.ensure_future(self._move_if_reachable(leader, here))

    async def _move_if_reachable(self, address: str, here: str) -> None:
        if await _takes_connections(address):
            self._gateways.prefer(address)
            self._leave(here)

    async def spare(self) -> str:
        """Return a spare gateway that accepts connections, or an empty string. It is not selected again for a while."""
        spare = self._gateways.spare(_now_ms())
        tried = dict(zip(spare, await asyncio.gather(*map(_takes_connections, spare)), strict=True))
        chosen = next((address for address, works in tried.items() if works), "")
        for address, works in tried.items():
            if address == chosen or not works:
                self._gateways.avoid(address, _now_ms())
        return chosen

    async def _move(self, named: list[str], here: str) -> None:
        """Move to the first gateway that accepts connections.

        If none does, the cluster's advertised addresses are unreachable from this client. The session then reconnects to a
        configured address, which may lead to another gateway if it belongs to a load balancer.
        """
        for address in named:
            if await _takes_connections(address):
                self._gateways.prefer(address)
                break
            self._gateways.avoid(address, _now_ms())
        self._gateways.avoid(here, _now_ms())
        self._leave(here)

    async def stop(self) -> None:
        """Cancel a move that is in progress."""
        # Avoids a reference cycle through the task's exception.
        task = self._task
        self._task = None
        if task is not None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


def _now_ms() -> float:
    return asyncio.get_running_loop().time() * 1000


async def _takes_connections(address: str) -> bool:
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            _, writer = await asyncio.open_connection(*split_address(address))
    except (OSError, ValueError):
        return False
    writer.close()
    return True
