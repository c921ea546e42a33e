"""Reports how far document time is ahead of the clocks, and sets its speed while the clocks catch up."""

from __future__ import annotations

from cluster.errors import InvalidRequest
from cluster.node.admin.context import AdminContext, Row, in_pieces
from cluster.node.core.node_core import NodeCore
from cluster.shard.slewed_clock import SLEWED, SLOWEST


async def set_document_speed(context: AdminContext, request: Row) -> Row:
    """AdminService.SetDocumentSpeed. Raises InvalidRequest."""
    speed = request["speed_percent"] / 100
    if not SLOWEST <= speed <= SLEWED:
        raise InvalidRequest(f"speed_percent must be between {SLOWEST:.0%} and {SLEWED:.0%}, not {speed:.0%}")
    context.core.rounds.slow_documents(speed)
    return {}


async def documents_ahead(core: NodeCore) -> tuple[int, int]:
    """Return how far document time in the shards that this node leads is ahead of the median clock, and for how much longer."""
    ahead_ms = right_in_ms = 0.0
    async for replica in in_pieces(list(core.replicas.values())):
        if replica.leads:
            by_ms = replica.time_at(core.now_ms, 0.0) - (core.now_ms + core.context.clocks.agreed_ms)
            ahead_ms = max(ahead_ms, by_ms)
            right_in_ms = max(right_in_ms, by_ms / (1 - replica.proposer.clock.speed))
    return round(ahead_ms), round(right_in_ms)
