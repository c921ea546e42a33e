"""Tracks the memory, file descriptors and CPU time of node processes over time, to detect leaks."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Final

import psutil

WARM_S: Final = 600.0
"""The warm-up period in which a process fills its caches. Samples from this period are ignored."""
JUDGED_S: Final = 600.0
"""The minimum lifetime after the warm-up for a process to be evaluated."""
GROWTH_MAX: Final = 0.1
"""The allowed relative growth in memory between the first and the last third of the evaluated period."""
FILES_GROWTH_MAX: Final = 16
"""The allowed growth in open files. The number of tables that the storage engine has open fluctuates."""


@dataclass(frozen=True, slots=True)
class Sample:
    """One measurement of a node process's resource usage.

    memory_bytes: the resident memory, excluding the storage engine's buffers and cache, which take hours to fill.
    clients: the number of connected viewers. Their sockets are not counted in `files`.
    """

    node: str
    pid: int
    at_s: float
    memory_bytes: int
    files: int
    clients: int
    cpu_s: float


def sample(node: str, process: psutil.Process, clients: int, storage_bytes: int, at_s: float) -> Sample | None:
    """Sample a process, or return None if it has exited. `storage_bytes` is the storage engine's share of its memory."""
    try:
        with process.oneshot():
            times = process.cpu_times()
            used = process.memory_info().rss - storage_bytes, process.num_fds() - clients
    except psutil.NoSuchProcess:
        return None
    return Sample(node, process.pid, at_s, *used, clients, times.user + times.system)


def peak_bytes(pid: int) -> int:
    """Return the highest resident memory that a process has had, or 0 if the system does not report it."""
    with suppress(OSError):
        if found := re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text("utf-8")):
            return int(found[1]) * 1024
    return 0


@dataclass(frozen=True, slots=True)
class Trend:
    """A process's median resource usage early and late in its lifetime.

    The lifetime after the warm-up is divided into thirds. Each pair holds the medians of the first and of the last third.
    """

    node: str
    lived_s: float
    memory_bytes: tuple[float, float]
    files: tuple[float, float]

    @property
    def flat(self) -> bool:
        """Whether the usage stayed within the allowed growth."""
        (first, last), (files_first, files_last) = self.memory_bytes, self.files
        return last <= first * (1 + GROWTH_MAX) and files_last <= files_first + FILES_GROWTH_MAX


def trends(samples: Iterable[Sample]) -> list[Trend]:
    """The trend of each process that lived long enough."""
    lives: dict[tuple[str, int], list[Sample]] = defaultdict(list)
    for each in samples:
        lives[each.node, each.pid].append(each)
    found = []
    for (node, _), life in lives.items():
        warm = [each for each in life if each.at_s >= life[0].at_s + WARM_S]
        if warm and warm[-1].at_s - warm[0].at_s >= JUDGED_S:
            memory, files = _ends([each.memory_bytes for each in warm]), _ends([each.files for each in warm])
            found.append(Trend(node, life[-1].at_s - life[0].at_s, memory, files))
    return found


def _ends(values: Sequence[float]) -> tuple[float, float]:
    third = max(1, len(values) // 3)
    return median(values[:third]), median(values[-third:])
