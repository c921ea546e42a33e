"""Carries the markers of erased keys (`cluster.shard.model.purge_summary`) into the fork or import of a space.

A marker does not show which shard owns its key, so every shard stores all of them. Storing one again has no effect.
"""

from __future__ import annotations

import asyncio
from typing import Final

from cluster.errors import InvalidRequest, Unavailable
from cluster.foundation.access import Role
from cluster.ids import SYSTEM_SHARD, Principal, ShardId
from cluster.node.admin.context import AdminContext, serving_replica, wait_until
from cluster.node.admin.leader_messages import STORE_MARKERS, StoreMarkersRequest, StoreMarkersResponse
from cluster.shard.model.entries import RULES
from cluster.shard.model.purge_summary import MARKER_BYTES, MARKERS_MAX, Markers, is_archived, markers_key

ORIGINS_MAX: Final = 8
"""How many origins the imported markers of one space may have. Every purge in a shard rewrites all its markers."""
ORIGIN_CHARACTERS_MAX: Final = 256
SHARDS_AT_ONCE: Final = 32


def visible_markers(context: AdminContext, markers: Markers, caller: str) -> Markers:
    """Return the markers that a caller may export. With those of an archive, an owner could guess keys of other spaces."""
    access = context.core.metadata.current.access
    if not access.secure or access.allows(Principal.parse(caller), Role.OPERATOR):
        return markers
    return {origin: each for origin, each in markers.items() if not is_archived(origin)}


async def store_markers(context: AdminContext, space: str, erased: Markers) -> None:
    """Have all shards store these markers for a space. Raises ClusterError."""
    for origin, markers in sorted(erased.items()):
        if not RULES[context.core.metadata.log_version].copies_markers:
            raise InvalidRequest("cannot import erased keys during an upgrade; run: moot node finish-upgrade")
        if not 0 < len(origin) <= ORIGIN_CHARACTERS_MAX:
            raise InvalidRequest(f"the origin of erased keys must have 1 to {ORIGIN_CHARACTERS_MAX} characters")
        if len(markers) % MARKER_BYTES or len(markers) > MARKERS_MAX * MARKER_BYTES:
            raise InvalidRequest(f"a request must have at most {MARKERS_MAX:,} hashes of {MARKER_BYTES} bytes for each origin")

        shards = [each for each in context.core.routing.map.shards if each.shard != SYSTEM_SHARD]
        for first in range(0, len(shards), SHARDS_AT_ONCE):
            calls = [
                context.leaders.call(
                    STORE_MARKERS, each.shard, StoreMarkersRequest(each.shard, space, each.end, origin, markers)
                )
                for each in shards[first : first + SHARDS_AT_ONCE]
            ]
            await asyncio.gather(*calls)


async def store_markers_as_leader(context: AdminContext, request: StoreMarkersRequest) -> StoreMarkersResponse:
    """Serve StoreMarkers. Raises NotLeader, Unavailable or InvalidRequest."""
    core = context.core
    replica = serving_replica(core, ShardId(request.shard_id))
    origins = {request.origin, *dict(replica.cache.purged.markers_of(request.space))}
    stored = [each for each in origins if markers_key(request.space, each) in replica.cache.purged.erased]
    if request.origin not in stored and len(stored) >= ORIGINS_MAX:
        raise InvalidRequest(f"space {request.space} already has the erased keys of {ORIGINS_MAX} spaces and archives")

    term = replica.request_tracker.led_term
    index = core.tasks.purger.propose_markers(replica, request.space, request.origin, request.markers, context.monotonic_ms())
    context.loop.wake()
    if index is not None:
        await wait_until(lambda: replica.applied >= index or replica.request_tracker.led_term != term)
    if index is None or replica.request_tracker.led_term != term or replica.shard.end < request.end:
        raise Unavailable(f"shard {request.shard_id} is changing its leader or being split", retry_after_ms=200)
    return StoreMarkersResponse()
