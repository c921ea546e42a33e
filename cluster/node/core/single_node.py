"""The turn of a single-node cluster, which runs commands and the commands that they trigger with a single fsync.

A node without peers appends all writes to one write-ahead log, in order. It may therefore apply a command, and everything that
the command triggers, before the command is durable: a crash that loses a command also loses its effects.

Invariant: no frame or response leaves the node before the fsync.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.node.core.node_core import NodeCore
from cluster.node.core.outbox import Ready
from cluster.shard.storage.engine import Batch

ROUNDS_MAX: Final = 16
"""The maximum number of step-and-apply rounds in one turn, so that a chain of triggered commands cannot starve other work."""


def run_alone(
    core: NodeCore,
    compute: Callable[[Callable[[float], Ready]], Ready],
    wall_ms: Callable[[], int],
    write: Callable[[Batch], None],
    expired: Callable[[], bool],
) -> tuple[Ready, bool]:
    """Run one turn. Returns the output, and whether the caller must sync the disk before it releases that output.

    The caller performs the sync and the release immediately.

    compute: runs one step of the node core at the current time.
    expired: returns whether the turn has used up its time slice.
    """
    held = Ready()
    needs_sync = False
    steps: tuple[Callable[[float], Ready], ...] = (
        lambda now_ms: core.step(now_ms, wall_ms()),
        lambda now_ms: core.on_persisted(core.written, now_ms),
        core.apply,
    )

    for _ in range(ROUNDS_MAX):
        for step in steps:
            output = compute(step)
            if output.batch.operations:
                write(output.batch)
            held.frames += output.frames  # frames may still be addressed to former peers
            held.deliveries += output.deliveries
            needs_sync = needs_sync or core.needs_sync
        if not core.goes_on or expired():
            break
    return held, needs_sync
