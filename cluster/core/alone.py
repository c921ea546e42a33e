"""The turn of a node without peers. It goes on while documents cause more, and syncs the disk once.

Such a node writes everything into one write-ahead log, in order. So a command may be applied before it is durable, and so may
all that it causes. A crash takes a cause only together with its effects.

Invariant: nobody hears of anything before the sync.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.core.node_core import NodeCore
from cluster.core.outbox import Ready
from cluster.storage.engine import Batch

ROUNDS_MAX: Final = 16
"""So often commands may cause others before everybody else has a turn."""


def run_alone(
    core: NodeCore,
    compute: Callable[[Callable[[float], Ready]], Ready],
    wall_ms: Callable[[], int],
    write: Callable[[Batch], None],
    expired: Callable[[], bool],
) -> tuple[Ready, bool]:
    """Take the turn. Returns what others get, and whether the disk must be synced before. Its owner does both at once.

    compute: runs one step of the pump, at the present time. expired: whether others have waited long enough.
    """
    held, needs_sync = Ready(), False
    steps: tuple[Callable[[float], Ready], ...] = (
        lambda now_ms: core.step(now_ms, wall_ms()),
        lambda now_ms: core.persisted(core.written, now_ms),
        core.apply,
    )
    for _ in range(ROUNDS_MAX):
        for step in steps:
            output = compute(step)
            if output.batch:
                write(output.batch)
            held.frames += output.frames  # former peers may have to learn something
            held.deliveries += output.deliveries
            needs_sync |= core.needs_sync
        if not core.goes_on or expired():
            break
    return held, needs_sync
