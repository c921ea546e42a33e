"""Prevents two copies of one data directory, as in a cloned virtual machine, from running as the same node.

Both would vote and acknowledge under one name, and the copy is missing everything that the original has done since. A starting
node therefore checks with its peers, which reject it if a process with that name is connected and still sending heartbeats.

Two copies that start simultaneously pass this check. Their peers distinguish them by `Hello.process`, and reject the later one.
"""

from __future__ import annotations

import asyncio
import os
from typing import Final

from cluster.errors import IdentityFenced
from cluster.ids import NodeId
from cluster.node.core.node_core import NodeCore

LOOK_S: Final = 0.05
LOOKS_MAX: Final = 30
HEARD_MIN: Final = 3
"""More than one heartbeat is required, because after a pause this node can still read one from a process that has exited."""


def process_id(wall_ms: int) -> str:
    """Return a unique process ID for `Hello.process`. wall_ms: the start time, in Unix milliseconds."""
    return f"{wall_ms:013}-{os.urandom(8).hex()}"


async def check_not_running(core: NodeCore, node: NodeId) -> None:
    """Raise IdentityFenced if `node` is running. This waits briefly to rule out a process that has just exited."""
    if node == core.node:
        raise _running(node)
    heard = 0
    heard_ms = core.liveness.heard_ms(node)
    for _ in range(LOOKS_MAX):
        if node not in core.connected:
            return
        core.context.pacer.wanted.add(node)
        latest_ms = core.liveness.heard_ms(node)
        if latest_ms > heard_ms:
            heard = heard + 1
            heard_ms = latest_ms
            if heard == HEARD_MIN:
                raise _running(node)
        await asyncio.sleep(LOOK_S)


def _running(node: NodeId) -> IdentityFenced:
    return IdentityFenced(
        f"node {node} is already running, and this data directory is a copy of its directory; to add this machine as another "
        "node, start it under a new name in another directory",
        node=node,
    )


def replaced_error(node: NodeId, peer: NodeId) -> IdentityFenced:
    """Return the fatal error for a process that `peer` rejects because another process has its name."""
    return IdentityFenced(
        f"{peer} knows another process as node {node}, so this data directory was copied, restored from an older state or "
        f"emptied; if {node} is not running elsewhere, start it again; otherwise start this node under a new name in "
        "another directory",
        node=node,
    )
