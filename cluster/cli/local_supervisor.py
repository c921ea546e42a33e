"""Restarts the nodes of `moot up` that were ended because author code was stuck, as a service manager would.

Nodes that ended in any other way stay down: `moot kill` must keep its effect.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Final

from cluster.cli.local import AddressTaken, LocalCluster, LocalNode, NoCluster
from cluster.node.guard import STUCK_SIGNAL
from cluster.node.poison import STACK_FILE, WATCHDOG_EXIT_CODE

LOOK_S: Final = 0.5


def was_stuck(local: LocalCluster, node: LocalNode) -> bool:
    """Whether the kernel or the watchdog has ended the node's last process."""
    if local.process(node) is not None:
        return False
    if (code := local.exit_code(node)) is not None:
        return code in (-STUCK_SIGNAL, WATCHDOG_EXIT_CODE)
    stack = local.data_path(node) / STACK_FILE  # another command has started the process, so its exit code is unknown
    return stack.exists() and stack.stat().st_size > 0


@contextlib.asynccontextmanager
async def supervised(local: LocalCluster, restarted: Callable[[LocalNode], None]) -> AsyncIterator[None]:
    """Restart stuck nodes while the block runs."""

    async def supervise() -> None:
        while True:
            await asyncio.sleep(LOOK_S)
            with contextlib.suppress(AddressTaken, NoCluster):  # the status shows that the node is down
                local.refresh()
                for node in list(local.nodes):
                    if was_stuck(local, node) and local.start(node):
                        restarted(node)

    task = asyncio.create_task(supervise())
    try:
        yield
    finally:
        task.cancel()
