"""Small in-memory disks, one per node, and a simulated external program that fills and empties them."""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from chaos.live.processes import LiveCluster
from cluster.foundation.command_errors import CommandFailed, Exit

CHUNK: Final = bytes(64 * 1024)
SMALLEST: Final = 4096
GREED_S: Final = 0.05
"""The interval at which the external program claims freed space."""


class SmallDisk:
    """A small tmpfs disk that a test can fill with a ballast file.

    While the attribute `taken` is true, the function `stay_greedy` refills any space that becomes free.
    """

    def __init__(self, path: Path, size_bytes: int) -> None:
        self.path = path
        self.size_bytes = size_bytes
        self._other = path / "other"
        self.taken = False

    @property
    def free_bytes(self) -> int:
        """The free space available to unprivileged users."""
        stat = os.statvfs(self.path)
        return stat.f_bavail * stat.f_frsize

    def fill(self) -> None:
        """Write until the disk is full."""
        self.taken = True
        with contextlib.suppress(OSError), self._other.open("ab", buffering=0) as file:
            for size in (len(CHUNK), SMALLEST):
                with contextlib.suppress(OSError):
                    while file.write(CHUNK[:size]) == size:
                        pass

    def leave(self, free_bytes: int) -> None:
        """Write until only `free_bytes` are free."""
        with self._other.open("ab") as file:
            file.write(bytes(max(0, self.free_bytes - free_bytes)))

    def empty(self) -> None:
        """Delete the ballast file."""
        self.taken = False
        self._other.unlink(missing_ok=True)


async def stay_greedy(disks: list[SmallDisk]) -> None:
    """Keep refilling the disks that are marked `taken`, until cancelled."""
    while True:
        for disk in disks:
            if disk.taken:
                disk.fill()
        await asyncio.sleep(GREED_S)


@contextlib.contextmanager
def small_disks(live: LiveCluster, size_bytes: int) -> Iterator[list[SmallDisk]]:
    """Mount a separate disk for each node of a cluster that has not started.

    Raises CommandFailed if mounting is not permitted.
    """
    made: list[SmallDisk] = []
    try:
        for node in live.nodes:
            path = live.local.data_path(node)
            path.mkdir()
            mount = ["mount", "-t", "tmpfs", "-o", f"size={size_bytes}", "moot-disk", str(path)]
            done = subprocess.run(mount, capture_output=True, text=True, check=False)
            if done.returncode:
                raise CommandFailed(
                    f"this user may not mount small disks: {done.stderr.strip()}",
                    state="nothing was started",
                    next_step="run it as root, or in a namespace: unshare --map-root-user --mount moot chaos disks",
                    code=Exit.OPERATOR,
                    reason="PERMISSION_DENIED",
                )
            made.append(SmallDisk(path, size_bytes))
        yield made
    finally:
        for disk in made:
            subprocess.run(["umount", str(disk.path)], check=True)
