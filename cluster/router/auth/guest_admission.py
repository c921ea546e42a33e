"""Admits guests (see `cluster.foundation.guests`) at a gateway: which spaces they may use, and how fast new ones may arrive.

Guests cost nothing to create, so their limits are tied to the client's network: an IPv4 address or an IPv6 /64 prefix.

Invariant: the tables here are bounded caches. A guest who was evicted from them keeps its identity, and only counts as new.
"""

from __future__ import annotations

import ipaddress
import time
from collections import OrderedDict
from collections.abc import Callable
from functools import lru_cache
from typing import Final, Protocol, TypeVar

from cluster.errors import Overloaded, PermissionDenied, Unauthenticated
from cluster.foundation.guests import not_admitted
from cluster.router.auth import audit

KNOWN_MAX: Final = 32_768
WINDOW_S: Final = 60.0

_Value = TypeVar("_Value")


class Spaces(Protocol):
    """The spaces whose code admits guests. Both methods raise a retryable ClusterError while the answer is unknown."""

    def admits(self, space: str) -> bool: ...

    def any_admits(self) -> bool: ...


class GuestAdmission:
    """The admission control for guests, which all ports of a node share.

    spaces: None if no space admits guests.
    arrivals_max: the new guests that one network may bring per `WINDOW_S`, even all at once.
    """

    def __init__(
        self, spaces: Spaces | None = None, arrivals_max: int = 1, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._spaces = spaces
        self._arrivals_max = arrivals_max
        self._clock = clock
        self._networks: OrderedDict[str, str] = OrderedDict()
        """The network from which each recent guest last authenticated."""
        self._buckets: OrderedDict[str, tuple[float, float]] = OrderedDict()
        """The token bucket of each network: the arrivals left, and when they were counted."""

    def arrive(self, guest: str, address: str) -> None:
        """Admit a guest who has authenticated from `address`. Raises Unauthenticated, Overloaded, or like `Spaces`."""
        if self._spaces is None or not self._spaces.any_admits():
            advice = "deploy one with guests=True (in TypeScript, guests: true)"
            raise Unauthenticated(f"no space of this cluster admits guests: {advice}", cause="guests")
        network = _network(address)
        if guest not in self._networks:
            self._count_arrival(network)
        _remember(self._networks, guest, network)

    def check(self, guest: str, space: str) -> None:
        """Raise PermissionDenied unless a space admits guests. An empty name stands for the cluster itself."""
        if not space:
            raise PermissionDenied("a guest may use only documents", by="guests")
        if self._spaces is None or not self._spaces.admits(space):
            audit.log_denial(guest, "use", space)
            raise not_admitted(space)

    def network_of(self, guest: str) -> str:
        """Return the network of a guest who has just arrived."""
        return self._networks.get(guest, "")

    def _count_arrival(self, network: str) -> None:
        now_s = self._clock()
        most = self._arrivals_max
        left, counted_s = self._buckets.get(network, (most, now_s))
        left = min(most, left + (now_s - counted_s) * most / WINDOW_S)
        if left < 1:
            raise Overloaded(
                f"more than {most} new guests per minute have come from {network}",
                retry_after_ms=1 + int(1000 * (1 - left) * WINDOW_S / most),
                bound="principal_streams_max",
                limit=most,
            )
        _remember(self._buckets, network, (left - 1, now_s))


@lru_cache(maxsize=4096)
def _network(address: str) -> str:
    if ":" not in address:
        return address
    parsed = ipaddress.IPv6Address(address)
    return str(parsed.ipv4_mapped or ipaddress.IPv6Network((int(parsed), 64), strict=False))


def _remember(cache: OrderedDict[str, _Value], key: str, value: _Value) -> None:
    cache[key] = value
    cache.move_to_end(key)
    if len(cache) > KNOWN_MAX:
        cache.popitem(last=False)
