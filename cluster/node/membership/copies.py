"""Keeps two processes with copies of one data directory from being the same node, as when a virtual machine was cloned.

Both would vote and acknowledge under one name, and the copy has forgotten what the original did since. So a node that starts
asks its peers first. They tell it to end if a process of that name is connected and goes on sending heartbeats.

Two copies that start at the same moment pass this. Their peers tell them apart by `Hello.process`, and refuse the later one.
"""

from __future__ import annotations

import asyncio
import os
from typing import Final

from cluster.core.node_core import NodeCore
from cluster.errors import IdentityFenced
from cluster.ids import NodeId

LOOK_S: Final = 0.05
LOOKS_MAX: Final = 30
HEARD_MIN: Final = 3
"""A process that has ended can seem to be heard once more, when this node did not run for a moment."""


def process_id(wall_ms: int) -> str:
    """Names a process for `Hello.process`. wall_ms: when it began, Unix milliseconds."""
    return f"{wall_ms:013}-{os.urandom(8).hex()}"


async def check_not_running(core: NodeCore, node: NodeId) -> None:
    """Raise IdentityFenced if a process of `node` runs. It takes a moment to tell one that runs from one that just ended."""
    if node == core.node:
        raise _running(node)
    heard, heard_ms = 0, core.liveness.heard_ms(node)
    for _ in range(LOOKS_MAX):
        if node not in core.connected:
            return
        latest_ms = core.liveness.heard_ms(node)
        if latest_ms > heard_ms:
            heard, heard_ms = heard + 1, latest_ms
            if heard == HEARD_MIN:
                raise _running(node)
        await asyncio.sleep(LOOK_S)


def _running(node: NodeId) -> IdentityFenced:
    return IdentityFenced(
        f"node {node} runs already, and this data directory is a copy of its own: to make another node of this machine, start "
        "it under a new name with an empty directory",
        node=node,
    )


def replaced(node: NodeId, peer: NodeId) -> IdentityFenced:
    """The error with which a process ends that `peer` refuses, because another process has its name."""
    return IdentityFenced(
        f"for {peer} another process is node {node}: this data directory was copied, restored from an older state or emptied. "
        f"If {node} runs nowhere else, start it again; else start this one under a new name with an empty directory",
        node=node,
    )
