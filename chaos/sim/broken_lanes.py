"""A phase in which each lane from a leader to a gateway breaks in turn, while a client of that gateway watches and writes.

The leader closes the gateway's watches, but may still respond on another lane. `chaos.checkers.own_writes` verifies that the
client is not acknowledged while its watch looks open and lacks the write. A random break almost never lasts for such a write.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import ScheduledOperation
from chaos.sim.gateway_partition import NAME, leader_and_gateway
from cluster.foundation.session.operations import Kind
from cluster.node.core.peers.lanes import Lane

if TYPE_CHECKING:
    from chaos.sim.world import World

BROKEN_LANES: Final = 0.2
"""The share of seeds that run this phase, among those whose watches are not under backpressure."""
OUTAGE_MS: Final = 400.0
RECONNECT_MS: Final = 500.0
"""The time that the client gets to open its watch before each outage."""
FIRST_NUMBER: Final = 2_500_000
"""The first number that this phase appends to the ledger."""


def break_lanes(world: World) -> None:
    """Break each lane once, and write during the outage. Does nothing if a node is missing."""
    pair = leader_and_gateway(world)
    if pair is None:
        return
    leader, gateway = pair
    client, link = world.clients[0], world.network.links[leader.name, gateway.name]
    client.move_to(gateway.name)
    client.perform(ScheduledOperation(SAFETY_MS, 0, Kind.WATCH, *NAME))
    for lane in Lane:
        world.run_until(world.now_ms + RECONNECT_MS)
        world.note("fault", leader.name, f"loses its {lane.name} lane to {gateway.name}")
        world.network.break_lane(link, lane, OUTAGE_MS)
        client.perform(ScheduledOperation(SAFETY_MS, 0, Kind.SEND, *NAME, "append", b'{"number":%d}' % (FIRST_NUMBER + lane)))
        world.run_until(world.now_ms + OUTAGE_MS)
    world.marks["lanes_broken"] += 1
