"""Restarts the nodes of `moot up` that exited because author code was stuck, as a service manager would.

Nodes that exited for any other reason stay down, so that `moot kill` keeps its effect.

`moot up` supervises the nodes itself. `moot up --detach` starts a process in the `background`, which also exits when no node is
running.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Final

from cluster.cli.local.background import is_wanted, start_in_background, stop_in_background
from cluster.node.watchdogs.last_resort import WATCHDOG_EXIT_CODE
from cluster.node.watchdogs.poison import STACK_FILE
from cluster.node.watchdogs.runaway_guard import STUCK_SIGNAL
from cluster.tools.local.local_cluster import SUPERVISOR_FILE, AddressTaken, LocalCluster, LocalNode, NoCluster

LOOK_S: Final = 0.25


def was_stuck(local: LocalCluster, node: LocalNode) -> bool:
    """Whether the kernel or the watchdog killed the node's last process."""
    if local.process(node) is not None:
        return False
    if (code := local.exit_code(node)) is not None:
        return code in (-STUCK_SIGNAL, WATCHDOG_EXIT_CODE)
    stack = local.data_path(node) / STACK_FILE  # another command started the process, so its exit code is unknown
    return stack.exists() and stack.stat().st_size > 0


def restart_stuck(local: LocalCluster) -> list[LocalNode]:
    """Restart the nodes that were stuck, and return them. Raises NoCluster."""
    local.refresh()
    restarted = []
    for node in local.servers:
        with contextlib.suppress(AddressTaken):  # the status will show that the node is down
            if was_stuck(local, node) and local.start(node):
                restarted.append(node)
    return restarted


@contextlib.asynccontextmanager
async def supervise_nodes(local: LocalCluster, restarted: Callable[[LocalNode], None]) -> AsyncIterator[None]:
    """Restart stuck nodes while the block runs."""

    async def supervise() -> None:
        while True:
            await asyncio.sleep(LOOK_S)
            with contextlib.suppress(NoCluster):
                for node in restart_stuck(local):
                    restarted(node)

    task = asyncio.create_task(supervise())
    try:
        yield
    finally:
        task.cancel()


def start_supervisor(local: LocalCluster) -> None:
    """Start a detached supervisor process, unless one is already running."""
    start_in_background("cluster.cli.local.supervisor", local.folder / SUPERVISOR_FILE)


def resume_supervisor(local: LocalCluster) -> None:
    """Restart the supervisor if it exited only because no node was running."""
    if (local.folder / SUPERVISOR_FILE).exists():
        start_supervisor(local)


def stop_supervisor(local: LocalCluster) -> None:
    """Stop the supervisor, and wait until it can no longer start a node."""
    stop_in_background(local.folder / SUPERVISOR_FILE)
    local.refresh()


def _supervise_detached(folder: Path) -> None:
    with contextlib.suppress(NoCluster):
        local = LocalCluster.open(folder)
        while is_wanted():
            restart_stuck(local)
            if not any(local.process(node) or was_stuck(local, node) for node in local.nodes):
                return
            time.sleep(LOOK_S)


if __name__ == "__main__":
    _supervise_detached(Path(sys.argv[1]))
