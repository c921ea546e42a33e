"""A wall clock for node processes that another process can set. As with a real clock step, monotonic time is unaffected."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Final

from cluster.foundation.durable_files import replace_file

OFFSET_FILE: Final = "clock_ahead_s"


def install() -> None:
    """Make this process's wall clock follow the offset in its working directory, which is a node's own directory."""
    true_ns = time.time_ns

    def time_ns() -> int:
        try:
            with open(OFFSET_FILE, "rb", buffering=0) as file:
                return true_ns() + int(file.read()) * 10**9
        except FileNotFoundError:
            return true_ns()

    time.time_ns = time_ns
    time.time = lambda: time_ns() / 1e9


def set_ahead(directory: Path, seconds: int) -> None:
    """Set the clock of the node in this directory relative to the true time."""
    replace_file(directory / OFFSET_FILE, str(seconds).encode())
