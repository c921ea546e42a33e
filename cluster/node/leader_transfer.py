"""Transfers leadership away from a node that is stopping or drained, so that clients do not wait for elections.

Each shard goes to its most up-to-date voter. Only a few transfers run concurrently, because transferring all shards together
would itself cause an outage. A shard without an eligible voter keeps its leader.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from typing import Protocol

from cluster.errors import ClusterError
from cluster.foundation.logs import log_event
from cluster.ids import NodeId, ShardId
from cluster.node.core.node_core import NodeCore
from cluster.node.loop import monotonic_ms
from cluster.shard.placement.move import ConfigurationStatus

AT_ONCE_MAX = 8
POLL_MS = 5
STOPPING_MS_MAX = 2_000.0
"""The longest that a stopping node waits for transfers."""
DRAIN_EVERY_S = 0.5
_log = logging.getLogger(__name__)
Clock = Callable[[], float]


class CoreRunner(Protocol):
    """The subset of `NodeLoop` that leadership transfer needs. The simulator provides its own implementation."""

    core: NodeCore

    def wake(self) -> None:
        """Schedule a turn."""


def shards_led(core: NodeCore) -> list[ShardId]:
    """The shards that this node leads."""
    return [shard for shard, replica in core.replicas.items() if replica.leads]


def best_successor(core: NodeCore, status: ConfigurationStatus, avoided: frozenset[NodeId], now_ms: float) -> NodeId | None:
    """Return the node of the most up-to-date other voter that is reachable and not avoided, or None.

    Nodes with clock skew or an unfinished index are the last choice.
    """
    builders = core.replica_set.changes.builds.builders(status.shard, now_ms)
    worse = {each.replica for each in status.members if each.node in builders}
    worse |= core.context.clocks.worse(core.replicas[status.shard])
    candidates = [
        member
        for member in status.members
        if member.replica in status.voters
        and member.node != core.node
        and core.clients.routes.reaches(member.node)
        and member.node not in avoided
    ]
    best = max(candidates, key=lambda each: (each.replica not in worse, each.match, -each.replica), default=None)
    return None if best is None else best.node


def start_transfers(
    core: NodeCore,
    avoided: frozenset[NodeId],
    now_ms: float,
    last_resort: frozenset[NodeId] = frozenset(),
    *,
    is_urgent: bool = False,
) -> int:
    """Start transfers, up to the concurrency limit, and return how many are in progress.

    last_resort: the nodes that get a shard only if no other voter is eligible.
    """
    in_progress = 0
    for shard in shards_led(core):
        status = core.replica_set.changes.status(shard)
        if in_progress >= AT_ONCE_MAX or status is None:
            break
        if status.transferring_to is not None:
            in_progress += 1
            continue

        to = best_successor(core, status, avoided | last_resort, now_ms) or best_successor(core, status, avoided, now_ms)
        if to is not None:
            with contextlib.suppress(
                ClusterError
            ):  # the shard's leader or configuration is changing, or the voter is not ready
                core.replica_set.changes.transfer(shard, to, now_ms, is_urgent=is_urgent)
                in_progress += 1
    return in_progress


async def transfer_all(loop: CoreRunner, avoided: frozenset[NodeId], clock: Clock = monotonic_ms) -> None:
    """Transfer every leadership that can be transferred, for at most STOPPING_MS_MAX. clock: the node core's clock, in ms."""
    began_ms = clock()
    before = len(shards_led(loop.core))
    siblings = _on_same_host(loop.core)  # they are probably stopping too
    while clock() - began_ms < STOPPING_MS_MAX and start_transfers(loop.core, avoided, clock(), siblings, is_urgent=True):
        loop.wake()
        await asyncio.sleep(POLL_MS / 1000)
    if before:
        left = len(shards_led(loop.core))
        _log.info(
            "transferred leadership of %(shards)d of %(of)d shards in %(took_ms).0f ms",
            log_event("leaderships_handed_over", shards=before - left, of=before, took_ms=clock() - began_ms),
        )


def _on_same_host(core: NodeCore) -> frozenset[NodeId]:
    hosts = {each.node: each.host_label for each in core.metadata.current.nodes if each.host_label}
    return frozenset(node for node, host in hosts.items() if host == hosts.get(core.node))


async def keep_drained(
    loop: CoreRunner, drained: Callable[[], bool], avoided: Callable[[], frozenset[NodeId]], clock: Clock = monotonic_ms
) -> None:
    """Transfer every leadership that this node acquires while it is drained. Runs until cancelled.

    drained: returns whether the node is currently drained.
    avoided: returns the nodes that must not become leaders.
    """
    while True:
        await asyncio.sleep(DRAIN_EVERY_S)
        if drained() and start_transfers(loop.core, avoided(), clock()):
            loop.wake()
