"""Cleans up the local cluster of a run, even if the run is killed.

The run keeps its cluster in a temporary directory and holds a pipe to a watchdog process. The pipe closes when the run exits
for any reason. The watchdog then kills the remaining nodes, including paused ones, and deletes the directory.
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
"""The cluster's subdirectory in the temporary directory."""
DELETED_S: Final = 10.0
"""How long to retry the deletion, because a node that has just started may still be writing."""


@contextmanager
def guarded() -> Iterator[Path]:
    """Yield a directory for a local cluster. The nodes and the directory are removed when the block or this process ends."""
    from cluster.tools.local.local_cluster import environment_of_children

    folder = Path(tempfile.mkdtemp(prefix="moot-live-"))
    guard = subprocess.Popen(
        [sys.executable, "-m", "chaos.live.authored.guard", str(folder)],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        env=environment_of_children(),
        start_new_session=True,  # keep Ctrl-C from reaching the watchdog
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
    """Kill the nodes of the cluster in a directory and delete the directory, if it still exists."""
    if not folder.exists():
        return
    from cluster.tools.local.local_cluster import LocalCluster, NoCluster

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
