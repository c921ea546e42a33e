"""The helper processes of a local cluster, which outlive the command that starts them.

The stdin of each is a locked file in the cluster's directory. The lock allows one such process per cluster, and shows when it
has exited. The process exits once the file is deleted, so no process ID is ever signaled.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import subprocess
import sys
from pathlib import Path

from cluster.foundation.private_directories import private
from cluster.tools.local.local_cluster import environment_of_children


def start_in_background(module: str, file: Path) -> None:
    """Run a module with the cluster's directory as its argument, unless a process already holds `file`."""
    with open(file, "ab", opener=private) as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return
        lock.truncate(0)
        with open(log_of(file), "ab", opener=private) as log:
            process = subprocess.Popen(
                [sys.executable, "-P", "-m", module, str(file.parent)],
                cwd="/",
                env=environment_of_children(),
                stdin=lock,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
    process.returncode = 0  # suppress Popen's warning: the process is meant to outlive this object


def log_of(file: Path) -> Path:
    """Return the log of the process that holds `file`."""
    return file.with_suffix(".log")


def stop_in_background(file: Path) -> None:
    """Make the process that holds `file` exit, if there is one, and wait for that."""
    with contextlib.suppress(FileNotFoundError), open(file, "r+b") as lock:
        file.unlink()
        fcntl.flock(lock, fcntl.LOCK_EX)


def is_wanted() -> bool:
    """Whether this helper process should keep running."""
    return os.fstat(sys.stdin.fileno()).st_nlink > 0
