"""Waits for the routers of a local cluster."""

from __future__ import annotations

import asyncio
import time
from typing import Final

from cluster.errors import ClusterError, MemberRequired
from cluster.foundation.command_errors import CommandFailed
from cluster.tools.local.connections import access_to_local
from cluster.tools.local.local_cluster import LocalCluster, LocalNode, last_words
from cluster.tools.rpc.calls import ask_one

POLL_S: Final = 0.05


async def wait_for_router(local: LocalCluster, router: LocalNode, timeout_s: float) -> None:
    """Wait until a router serves clients. Raises CommandFailed if it exits or the time runs out."""
    deadline = time.monotonic() + timeout_s
    route = access_to_local(local).at(router.address)
    while local.process(router) is not None and time.monotonic() < deadline:
        try:
            await ask_one(route, "ListNodes")
        except MemberRequired:  # only a serving router responds this way
            return
        except ClusterError:
            await asyncio.sleep(POLL_S)
    raise CommandFailed(
        f"router {router.node_id} is not serving: {last_words(local.log_path(router))}",
        next_step=f"moot status; read {local.log_path(router)}",
        reason="NOT_HEALTHY",
    )
