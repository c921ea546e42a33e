"""Leaves nothing behind, however a run ends.

A run has its cluster in a temporary folder, and a pipe to a second process. The pipe closes when the run ends, also if somebody
kills it. Then the second process kills the nodes that are left, paused ones too, and deletes the folder.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

CLUSTER: Final = "cluster"
"""The folder of the cluster, inside the temporary one."""
DELETED_S: Final = 10.0
"""A node that has just been started may still write for so long."""


@contextmanager
def guarded() -> Iterator[Path]:
    """The folder for a local cluster. Nothing of it is left after the block, or after this process."""
    from cluster.local.local_cluster import (
        environment_of_children,  # the second process imports it only if it has something to do
    )

    folder = Path(tempfile.mkdtemp(prefix="moot-live-"))
    guard = subprocess.Popen(
        [sys.executable, "-m", "chaos.authored.live.guard", str(folder)],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        env=environment_of_children(),
        start_new_session=True,  # Ctrl-C is for this process only
    )
    assert guard.stdin is not None
    try:
        yield folder / CLUSTER
    finally:
        try:
            clean_up(folder)
        finally:
            guard.stdin.close()
            guard.wait()


def clean_up(folder: Path) -> None:
    """Kill the nodes of the cluster in a folder, and delete the folder, unless that is done."""
    if not folder.exists():
        return
    from cluster.local.local_cluster import LocalCluster, NoCluster

    with suppress(NoCluster):
        LocalCluster.open(folder / CLUSTER).kill_all()
    ends_s = time.monotonic() + DELETED_S
    while folder.exists() and time.monotonic() < ends_s:
        shutil.rmtree(folder, ignore_errors=True)
        time.sleep(0.01)


if __name__ == "__main__":
    while os.read(sys.stdin.fileno(), 4096):
        pass
    clean_up(Path(sys.argv[1]))
