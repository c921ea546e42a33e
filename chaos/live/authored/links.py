"""Models the directed link between two nodes as a function of the topology and the active faults."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from chaos.live.authored.schedule import PlannedFault
from chaos.plans.topology import Topology

DirectedLink = tuple[str, str]
"""A directed link, as (sender, receiver)."""
KIB: Final = 1024
CHUNK_BYTES_MIN: Final = 16 * KIB
CHUNK_BYTES_MAX: Final = 256 * KIB
CHUNK_S: Final = 0.005
"""The time for which one chunk should occupy a link. Shorter chunks cost more CPU, and longer ones delay other connections."""
LATE_S_MAX: Final = 0.005
"""The lateness of a timer that a traffic shaper makes up for. After a longer pause, the link counts as having been idle."""


@dataclass(frozen=True, slots=True)
class Link:
    """The condition of one directed network link between two nodes, given the faults that are active on it.

    delay_s: the added latency.
    bytes_per_s: the bandwidth limit, or 0 for none.
    lost, doubled: the fractions of gossip datagrams that are dropped and duplicated. TCP connections lose no data.
    """

    cut: bool = False
    delay_s: float = 0.0
    bytes_per_s: float = 0.0
    lost: float = 0.0
    doubled: float = 0.0

    @property
    def chunk_bytes(self) -> int:
        """The most bytes to forward at once."""
        wanted = int(self.bytes_per_s * CHUNK_S) if self.bytes_per_s else CHUNK_BYTES_MAX
        return min(max(wanted, CHUNK_BYTES_MIN), CHUNK_BYTES_MAX)

    def wait_s(self, arrived_s: float, now_s: float) -> float:
        """Return the remaining latency for bytes that arrived at `arrived_s`, assuming that the link does not change."""
        return math.inf if self.cut else max(0.0, arrived_s + self.delay_s - now_s)

    def across(self, topology: Topology, way: DirectedLink) -> Link:
        """Return this link with the distance between its ends added."""
        round_trip_ms = topology.round_trip_ms(*way)
        link = self._delayed(round_trip_ms / 2)
        return link._throttled(topology.bytes_per_s) if round_trip_ms and topology.bytes_per_s else link

    def under(self, fault: PlannedFault) -> Link:
        """Return this link with one more fault applied."""
        match fault.kind:
            case "cut":
                return replace(self, cut=True)
            case "delay":
                return self._delayed(fault.amount)
            case "throttle":
                return self._throttled(fault.amount * KIB)
            case "lose":
                return replace(self, lost=max(self.lost, fault.amount / 100))
            case "double":
                return replace(self, doubled=max(self.doubled, fault.amount / 100))
        return self

    def _delayed(self, ms: float) -> Link:
        return replace(self, delay_s=self.delay_s + ms / 1000)

    def _throttled(self, bytes_per_s: float) -> Link:
        return replace(self, bytes_per_s=min(self.bytes_per_s or math.inf, bytes_per_s))


WHOLE: Final = Link()


def ways_of(ends: Sequence[Collection[str]], nodes: Collection[str]) -> frozenset[DirectedLink]:
    """Return the links that a fault affects. `ends` is either [senders, receivers], or [nodes] for all links of those nodes."""
    pairs = [(sender, receiver) for sender in nodes for receiver in nodes if sender != receiver]
    if len(ends) == 1:
        return frozenset(way for way in pairs if set(way) & set(ends[0]))
    return frozenset(way for way in pairs if way[0] in ends[0] and way[1] in ends[1])


def links_of(on: Iterable[tuple[PlannedFault, frozenset[DirectedLink]]]) -> dict[DirectedLink, Link]:
    """Return the condition of every link that an active fault affects."""
    links: dict[DirectedLink, Link] = {}
    for fault, ways in on:
        for way in ways:
            links[way] = links.get(way, WHOLE).under(fault)
    return links


class TrafficShaper:
    """A traffic shaper for one directed network link. It preserves byte order, and all connections on the link share its
    bandwidth.
    """

    __slots__ = ("_free_s",)

    def __init__(self) -> None:
        self._free_s = 0.0
        """The time at which the link finishes transmitting the last chunk."""

    def wait_s(self, link: Link, arrived_s: float, now_s: float) -> float:
        """Return the remaining delay for bytes that arrived at `arrived_s`, assuming that the link does not change or heal."""
        return max(link.wait_s(arrived_s, now_s), self._free_s - now_s if link.bytes_per_s else 0.0)

    def passed(self, link: Link, size: int, now_s: float) -> None:
        """Account for `size` bytes that are sent now."""
        if link.bytes_per_s:
            began_s = self._free_s if 0 <= now_s - self._free_s <= LATE_S_MAX else now_s
            self._free_s = began_s + size / link.bytes_per_s
