"""Assigns the servers of a local cluster to regions, and keeps the regions even as nodes come and go.

As in chaos tests, a server's number determines its region. This module performs no I/O.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final

from cluster.foundation.config import NodeConfig

if TYPE_CHECKING:
    from chaos.plans.topology import Topology

REGIONS_MAX: Final = 3
"""The most regions to which nodes are assigned in turn."""


def topology_of(regions: str) -> Topology | None:
    """Return the topology of a cluster with this value of `--regions`, or None if it has no regions."""
    if not regions:
        return None
    from cluster.cli.chaos.topology import parse_topology

    return parse_topology(regions, None)


def settings_for(topology: Topology | None) -> dict[str, int]:
    """Return the settings that an operator would change for these distances."""
    if topology is None:
        return {}
    from cluster.node.core.clients.leases import ROUND_TRIPS_PER_ELECTION

    needed_ms = math.ceil(ROUND_TRIPS_PER_ELECTION * topology.farthest_ms)
    return {"election_timeout_ms": needed_ms} if needed_ms > NodeConfig(node_id="n1", data_dir=".").election_timeout_ms else {}


def region_of(topology: Topology | None, server: str | int) -> str:
    """Return the name of a server's region. It is empty in a cluster without regions."""
    if topology is None:
        return ""
    return topology.region_label(server)


def number_to_add(topology: Topology | None, numbers: Collection[int], lowest: int) -> int:
    """Return the first node number from `lowest` on that belongs to a region with the fewest nodes."""
    sizes = Counter(region_of(topology, number) for number in numbers)
    return min(range(lowest, lowest + REGIONS_MAX), key=lambda number: sizes[region_of(topology, number)])


def numbers_to_remove(topology: Topology | None, numbers: Sequence[int], leaving: Collection[int], count: int) -> list[int]:
    """Choose the nodes to remove so that `count` remain: those that are `leaving`, then the newest of the largest region."""
    remaining = list(numbers)
    removed = []
    while len(remaining) > count:
        sizes = Counter(region_of(topology, number) for number in remaining)
        *_, chosen = max((number in leaving, sizes[region_of(topology, number)], number) for number in remaining)
        remaining.remove(chosen)
        removed.append(chosen)
    return removed
