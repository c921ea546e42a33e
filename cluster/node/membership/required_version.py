"""Sets the peer version that a cluster requires, as far as that rules out no rollback. The rest is up to `finish-upgrade`.

A new cluster requires this release, and any other comes to require the previous one. Leaders do not wait for that, because
every peer that they can talk to reads the previous release's log version (`ClusterMetadata.log_version`).

Invariant: a replica of the system document never applies a requirement that it does not know, which would make it diverge.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from typing import Any, Final

from cluster.errors import ClusterError
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN
from cluster.shard.system.program import REQUIRE_CHANNEL

RETRY_S: Final = 0.05


def initial_requirement(peer_versions: Iterable[int]) -> dict[str, int]:
    """Return the fields of `Construct` that make a new cluster require this release, or none if a connected peer is older.

    An initial node that starts later is treated like any node that joins: it must have the required version.
    """
    if min(peer_versions, default=PROTOCOL_VERSION_MAX) < PROTOCOL_VERSION_MAX:
        return {}
    return {"protocol": PROTOCOL_VERSION_MAX}


async def require_previous_release(
    required: Callable[[], int],
    leads_system_shard: Callable[[], bool],
    reaches_live_members: Callable[[], bool],
    decide: Callable[[str, dict[str, Any]], Awaitable[object]],
) -> None:
    """Raise the version that the cluster requires to `PROTOCOL_VERSION_MIN`, unless it is that high already.

    A leader of the previous release may still replicate to older nodes, which this node cannot connect to. So the command is
    sent only if there are none, or if this node logs it itself, in a log version at which they stop.

    required: returns the version that this node's metadata requires.
    reaches_live_members: whether this node is connected to every member that is not known to be down.
    decide: commits a command of the system document.
    """
    while required() < PROTOCOL_VERSION_MIN:
        if leads_system_shard() or reaches_live_members():
            with suppress(ClusterError):
                await decide(REQUIRE_CHANNEL, {"protocol": PROTOCOL_VERSION_MIN})
        await asyncio.sleep(RETRY_S)
