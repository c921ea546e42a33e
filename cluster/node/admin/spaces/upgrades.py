"""Reports the progress of the background upgrades in the shards that this node leads."""

from __future__ import annotations

import math
from contextlib import suppress

from cluster.errors import StorageDamaged
from cluster.node.admin.context import Row, in_pieces
from cluster.node.core.node_core import NodeCore


async def background_upgrades(core: NodeCore) -> list[Row]:
    """Return `GetStatusResponse.upgrades`."""
    rows = []
    async for replica in in_pieces(list(core.replicas.values())):
        if replica.reader.totals is None:
            continue
        with suppress(StorageDamaged):  # the next query reads the same value, and has the index rebuilt
            for space, (done, total, remaining_ms) in replica.reader.totals.upgrade_progress().items():
                progress = {"done": done, "total": total}
                if remaining_ms is not None:
                    progress["remaining_ms"] = math.ceil(remaining_ms)
                rows.append({"space": space, "shard_id": replica.id, "progress": progress})
    return rows
