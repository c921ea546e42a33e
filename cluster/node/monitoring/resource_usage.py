"""Measures this node's disk and memory usage. Gossip distributes the values, so any node can report them for all nodes.

Values are rounded so that small changes cause no gossip. A failed measurement yields None rather than an error, because a node
that is out of file descriptors can still serve.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final, TypeVar

import psutil

from cluster.gossip.messages import MEBIBYTES_MAX

Figure = TypeVar("Figure")

STEPS: Final = 16
"""Values are rounded down with a granularity between a sixteenth and an eighth of the value."""
MEBIBYTE: Final = 1 << 20
FREED_ON_DEMAND: Final = ("active_file", "inactive_file", "slab_reclaimable")
"""File caches, which count toward a container's usage but are reclaimed under memory pressure."""
_CONTAINER = Path("/sys/fs/cgroup")
"""The directory in which a container reads its own limits (cgroup v2)."""
_process = cache(psutil.Process)
"""Looking up a process takes longer than measuring it."""


@dataclass(frozen=True, slots=True)
class ResourceUsage:
    """A measurement of a node's disk and memory usage. Unknown values are None.

    disk_permille: the used fraction of the disk, in thousandths.
    memory_free_mib: the available memory of the machine or the container, whichever is less.
    """

    disk_permille: int | None
    disk_free_mib: int | None
    memory_mib: int | None
    memory_free_mib: int | None


def measure(data_dir: str, reserved_bytes: int = 0) -> ResourceUsage:
    """Measure the current usage, in about 0.2 ms. reserved_bytes: the size of the disk reserve, which counts as free."""
    disk = _try_measure(lambda: shutil.disk_usage(data_dir))
    memory = resident_bytes()
    free = _try_measure(lambda: min(psutil.virtual_memory().available, _left_in_container()))
    return ResourceUsage(
        disk_permille=None if disk is None else min(1000, 1000 * disk.used // max(1, disk.total)),
        disk_free_mib=None if disk is None else _mebibytes(disk.free + reserved_bytes),
        memory_mib=None if memory is None else _mebibytes(memory),
        memory_free_mib=None if free is None else _mebibytes(int(free)),
    )


def resident_bytes() -> int | None:
    """Return the resident memory of this process."""
    return _try_measure(lambda: _process(os.getpid()).memory_info().rss)


def _mebibytes(count: int) -> int:
    """Convert bytes to rounded mebibytes, capped at what gossip can encode. Network file systems can report more."""
    return min(coarse(count // MEBIBYTE), MEBIBYTES_MAX)


def _try_measure(measurement: Callable[[], Figure]) -> Figure | None:
    try:
        return measurement()
    except (OSError, psutil.Error):
        return None


def coarse(figure: int) -> int:
    """Round a value down so that it rarely changes."""
    step = 1 << max(0, figure.bit_length() - STEPS.bit_length() + 1)
    return figure // step * step


def _left_in_container() -> float:
    """Return the memory available to the container in bytes, or infinity if there is no container or no limit."""
    try:
        limit, used, stat = [
            (_CONTAINER / name).read_text().strip() for name in ("memory.max", "memory.current", "memory.stat")
        ]
        node_metrics = dict(line.split() for line in stat.splitlines())
        freed = sum(int(node_metrics.get(name, 0)) for name in FREED_ON_DEMAND)
        return float("inf") if limit == "max" else max(0, int(limit) - max(0, int(used) - freed))
    except (OSError, ValueError):
        return float("inf")
