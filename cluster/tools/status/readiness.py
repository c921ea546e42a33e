"""Checks whether a cluster is healthy, and waits until it is."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence

from cluster.errors import ClusterError
from cluster.foundation.command_errors import CommandFailed, Exit
from cluster.foundation.humanize import counted
from cluster.ids import is_router
from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.rows import row_of
from cluster.tools.status.outages import replay_progress


async def is_healthy(addresses: Sequence[NodeRoute]) -> str:
    """Return the first problem found, or an empty string if every node reports a healthy cluster with all nodes alive.

    It stops at the first problem because it is polled while nodes start, and each request slows them down.
    """

    async def one(address: NodeRoute) -> str:
        try:
            status = await ask_one(address, "GetStatus")
        except ClusterError as error:
            return f"{address} does not answer: {error.message}"

        own = address.access.cluster_id
        if own and status.cluster_id != own:
            return f"{address} belongs to another cluster, {status.cluster_id}"
        if status.data_directory_missing:
            return f"the data directory of {status.node_id} is missing"
        if status.nodes_alive < status.nodes_total:
            return f"{status.node_id} sees {status.nodes_alive} of {counted(status.nodes_total, 'node')}"
        for lagging in status.replicas_lagging:
            return f"{lagging.node_id} lags on shard {lagging.shard_id}, which {status.node_id} leads"
        for problem in status.peer_problems:
            return f"{status.node_id} and {problem.node_id} cannot communicate: {problem.why}"
        for link in status.blocked_links:
            if not is_router(link.sender) and not is_router(link.receiver):
                return f"data from {link.sender} does not reach {link.receiver}"
        for slow in status.slow_links:
            if not is_router(slow.sender) and not is_router(slow.receiver):
                return f"the link from {slow.sender} to {slow.receiver} is too slow for the load"
        for conflict in status.shard_map_conflicts:
            return f"the nodes have different shard maps: {conflict}"
        if status.replicas_replaying:
            return replay_progress([{"node_id": status.node_id, **row_of(each)} for each in status.replicas_replaying])
        if not status.healthy and not status.shards_leaderless and not status.shards_under_replicated:
            return f"{status.node_id} has not received the cluster metadata yet"
        if not status.healthy:
            return f"{status.node_id} sees shards {list(status.shards_leaderless)} without a leader"
        if status.shard_map_version < 1:
            return f"{status.node_id} has no shard map yet"
        return ""

    for address in addresses:
        trouble = await one(address)
        if trouble:
            return trouble
    return ""


async def wait_healthy(addresses: Sequence[NodeRoute], timeout_s: float, *, dead: Callable[[], str]) -> None:
    """Wait until the cluster is healthy. Raises CommandFailed on timeout.

    dead: returns a reason to stop waiting, such as a node that has exited, or an empty string. A reason also raises
    CommandFailed.
    """
    deadline = time.monotonic() + timeout_s
    while True:
        trouble = await is_healthy(addresses)
        end = dead()
        if end:
            raise CommandFailed(
                end,
                state="the other nodes are still running",
                next_step="read its log",
                code=Exit.OPERATOR,
                reason="NODE_EXITED",
            )
        if not trouble:
            return
        if time.monotonic() >= deadline:
            raise CommandFailed(
                f"not healthy within {timeout_s:.0f} s: {trouble}",
                state="the nodes are still running",
                next_step="check each node's node.log, or run moot status",
                reason="NOT_HEALTHY",
            )
        await asyncio.sleep(0.1)
