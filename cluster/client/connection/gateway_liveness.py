"""Gateway liveness information, shared among all clients of an event loop.

Many clients in one process often wait on the same gateways. As long as a gateway responds to any of them, the others need not
probe it. If thousands of clients each probed and searched for another gateway, that would cost more than their actual requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Final
from weakref import WeakValueDictionary


class GatewayLiveness:
    """The liveness record of one gateway.

    heard_ms: when any client last received data from the gateway, on the event loop's clock.
    """

    __slots__ = ("__weakref__", "heard_ms")

    def __init__(self) -> None:
        self.heard_ms = -1.0


class GatewayLivenessRegistry:
    """A registry of gateway liveness records for one event loop. A record lives as long as a client references it."""

    def __init__(self) -> None:
        self._known: WeakValueDictionary[tuple[str, frozenset[str]], GatewayLiveness] = WeakValueDictionary()

    @classmethod
    def of_this_loop(cls) -> GatewayLivenessRegistry:
        """Return the running loop's registry."""
        loop = asyncio.get_running_loop()
        found = _of_loops.get(loop)
        if found is None:
            found = _of_loops[loop] = cls()
        return found

    def of(self, address: str, others: Iterable[str]) -> GatewayLiveness:
        """Return the liveness record of a gateway.

        others: the peers that the gateway advertises. Each gateway lists all but itself, so this distinguishes gateways that
        share the address of a load balancer.
        """
        name = (address, frozenset(others))
        found = self._known.get(name)
        if found is None:
            found = self._known[name] = GatewayLiveness()
        return found


_of_loops: Final[WeakValueDictionary[asyncio.AbstractEventLoop, GatewayLivenessRegistry]] = WeakValueDictionary()
