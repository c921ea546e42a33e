"""Counts the cores that this process may use, given its CPU affinity and the quotas of its control groups."""

from __future__ import annotations

import math
import os
from pathlib import Path


def usable_cores() -> float:
    """Return the number of usable cores, which a quota can make fractional."""
    allowed = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    try:
        groups = Path("/proc/self/cgroup").read_text()
    except OSError:
        return allowed
    return min(allowed, cpu_quota(groups, Path("/sys/fs/cgroup")))


def cpu_quota(groups: str, mount: Path) -> float:
    """Return the lowest CPU quota of a process's control groups and their ancestors, in cores, or infinity if there is none.

    groups: the content of /proc/PID/cgroup.
    """
    quotas = [math.inf]
    for line in groups.splitlines():
        _, controllers, path = line.split(":", 2)
        group = Path(path.lstrip("/"))
        for each in (group, *group.parents):
            if not controllers:  # cgroup v2
                quotas.append(_read_quota(mount / each, "cpu.max"))
            elif "cpu" in controllers.split(","):
                quotas.append(_read_quota(mount / "cpu" / each, "cpu.cfs_quota_us", "cpu.cfs_period_us"))
    return min(quotas)


def _read_quota(group: Path, *files: str) -> float:
    try:
        quota, period = (int(word) for name in files for word in (group / name).read_text().split())
    except (OSError, ValueError):  # the controller is disabled, or the quota is "max"
        return math.inf
    return quota / period if quota > 0 else math.inf
