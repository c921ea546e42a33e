"""Transfers the leaderships of a node before it stops and while it is drained, so that clients do not wait for elections.

A few shards at a time, each to the voter with the most entries: if all leaders stepped down at once, that would be an outage of
its own. A shard without a voter that can take over keeps its leader.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from typing import Protocol

from cluster.core.node_core import NodeCore
from cluster.errors import ClusterError
from cluster.ids import NodeId, ShardId
from cluster.logs import log_event
from cluster.node.loop import monotonic_ms
from cluster.placement.move import ConfigurationStatus

AT_ONCE_MAX = 8
POLL_MS = 5
STOPPING_MS_MAX = 2_000.0
"""A node that stops waits for transfers no longer than this."""
DRAIN_EVERY_S = 0.5
_log = logging.getLogger(__name__)
Clock = Callable[[], float]


class CoreRunner(Protocol):
    """The part of `NodeLoop` that is used here. The simulator has its own."""

    core: NodeCore

    def wake(self) -> None:
        """Run a turn soon."""


def shards_led(core: NodeCore) -> list[ShardId]:
    """The shards that this node leads."""
    return [shard for shard, replica in core.replicas.items() if replica.leads]


def best_successor(core: NodeCore, status: ConfigurationStatus, avoided: frozenset[NodeId]) -> NodeId | None:
    """The node of the other voter with the most entries that is reached and not avoided; None if there is none. One with a
    wrong clock is the last choice.
    """
    wrong_clocks = core.clocks.worse(core.replicas[status.shard])
    candidates = [
        member
        for member in status.members
        if member.replica in status.voters
        and member.node != core.node
        and core.routes.reaches(member.node)
        and member.node not in avoided
    ]
    best = max(candidates, key=lambda each: (each.replica not in wrong_clocks, each.match, -each.replica), default=None)
    return None if best is None else best.node


def start_transfers(core: NodeCore, avoided: frozenset[NodeId], now_ms: float) -> int:
    """Start to transfer a few of the shards that this node leads. Returns how many transfers are in progress."""
    in_progress = 0
    for shard in shards_led(core):
        status = core.changes.status(shard)
        if in_progress >= AT_ONCE_MAX or status is None:
            break
        if status.transferring_to is not None:
            in_progress += 1
            continue
        to = best_successor(core, status, avoided)
        if to is not None:
            with contextlib.suppress(ClusterError):  # its leader or its replicas are changing right now
                core.changes.transfer(shard, to, now_ms)
                in_progress += 1
    return in_progress


async def transfer_all(loop: CoreRunner, avoided: frozenset[NodeId], clock: Clock = monotonic_ms) -> None:
    """Transfer leaderships until none is left that can be, STOPPING_MS_MAX at most. clock: the pump's, in milliseconds."""
    began_ms = clock()
    before = len(shards_led(loop.core))
    while clock() - began_ms < STOPPING_MS_MAX and start_transfers(loop.core, avoided, clock()):
        loop.wake()
        await asyncio.sleep(POLL_MS / 1000)
    if before:
        left = len(shards_led(loop.core))
        _log.info(
            "handed over %(shards)d of %(of)d shards in %(took_ms).0f ms",
            log_event("leaderships_handed_over", shards=before - left, of=before, took_ms=clock() - began_ms),
        )


async def keep_drained(
    loop: CoreRunner, drained: Callable[[], bool], avoided: Callable[[], frozenset[NodeId]], clock: Clock = monotonic_ms
) -> None:
    """Transfer every leadership that this node gets while it is drained. Runs for ever.

    drained: whether it is drained now. avoided: nodes that get no leadership.
    """
    while True:
        await asyncio.sleep(DRAIN_EVERY_S)
        if drained() and start_transfers(loop.core, avoided(), clock()):
            loop.wake()
