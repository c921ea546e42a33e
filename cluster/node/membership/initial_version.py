"""Starts a new cluster at a recent log version, which it would otherwise reach only with a deployment or a finished upgrade."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from typing import Any, Final

from cluster.errors import ClusterError
from cluster.ids import NodeId
from cluster.shard.model.cluster_metadata import INITIAL_PROTOCOL
from cluster.shard.system.program import REQUIRE_CHANNEL

RETRY_S: Final = 0.25


async def require_initial_version(
    others: Collection[NodeId],
    versions: Callable[[], Mapping[NodeId, int]],
    decide: Callable[[str, dict[str, Any]], Awaitable[object]],
) -> None:
    """Require `INITIAL_PROTOCOL` once the other initial nodes have connected, unless a peer is too old for it.

    versions: returns the protocol version of each connected member and router.
    decide: commits a command of the system document.
    """
    while min((connected := versions()).values(), default=INITIAL_PROTOCOL) >= INITIAL_PROTOCOL:
        if all(node in connected for node in others):
            with suppress(ClusterError):
                await decide(REQUIRE_CHANNEL, {"protocol": INITIAL_PROTOCOL})
                return
        await asyncio.sleep(RETRY_S)
