"""Disk and memory of this node. Gossip spreads the figures, so that any node can show those of all.

They are rounded, so that small changes cause no messages. What cannot be measured is unknown (None), and never an error: a node
without a free file descriptor can still serve.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TypeVar

import psutil

from cluster.gossip.messages import MEBIBYTES_MAX

Figure = TypeVar("Figure")

STEPS: Final = 16
"""A figure is rounded down to a multiple of a sixteenth to an eighth of itself."""
MEBIBYTE: Final = 1 << 20
FREED_ON_DEMAND: Final = ("active_file", "inactive_file", "slab_reclaimable")
"""Caches of files: the system counts them as used by a container, and frees them for whoever needs memory."""
_CONTAINER = Path("/sys/fs/cgroup")
"""Where a container sees its own limits (cgroup version 2)."""


@dataclass(frozen=True, slots=True)
class ResourceUsage:
    """disk_permille: the used part of the disk. memory_free_mib: what is left of the machine, or of the container if that is
    less.
    """

    disk_permille: int | None
    disk_free_mib: int | None
    memory_mib: int | None
    memory_free_mib: int | None


def measure(data_dir: str, reserved_bytes: int = 0) -> ResourceUsage:
    """Measure now. Takes a fifth of a millisecond. reserved_bytes: of the disk, for this node; they count as free."""
    disk = _known(lambda: shutil.disk_usage(data_dir))
    memory = _known(lambda: psutil.Process().memory_info().rss)
    free = _known(lambda: min(psutil.virtual_memory().available, _left_in_container()))
    return ResourceUsage(
        disk_permille=None if disk is None else min(1000, 1000 * disk.used // max(1, disk.total)),
        disk_free_mib=None if disk is None else _mebibytes(disk.free + reserved_bytes),
        memory_mib=None if memory is None else _mebibytes(memory),
        memory_free_mib=None if free is None else _mebibytes(int(free)),
    )


def _mebibytes(count: int) -> int:
    """A number of bytes as gossip can tell it. Network file systems may report more than that."""
    return min(coarse(count // MEBIBYTE), MEBIBYTES_MAX)


def _known(measurement: Callable[[], Figure]) -> Figure | None:
    try:
        return measurement()
    except (OSError, psutil.Error):
        return None


def coarse(figure: int) -> int:
    """Round a figure down, so that it seldom changes."""
    step = 1 << max(0, figure.bit_length() - STEPS.bit_length() + 1)
    return figure // step * step


def _left_in_container() -> float:
    """Bytes that the container may still take; infinite outside of one, or if it has no limit."""
    try:
        limit, used, stat = [
            (_CONTAINER / name).read_text().strip() for name in ("memory.max", "memory.current", "memory.stat")
        ]
        node_metrics = dict(line.split() for line in stat.splitlines())
        freed = sum(int(node_metrics.get(name, 0)) for name in FREED_ON_DEMAND)
        return float("inf") if limit == "max" else max(0, int(limit) - max(0, int(used) - freed))
    except (OSError, ValueError):
        return float("inf")
