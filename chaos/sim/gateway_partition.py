"""A phase with a lasting partition between a gateway and a leader, both of which all other nodes can still reach.

Every shard has a leader, but that gateway's clients cannot reach it. The gateway must redirect them, and each must be served
within SERVED_MS. `faulty_leader.py` tests the case in which the leader itself is faulty.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING

from chaos.checkers.history import Call
from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import ScheduledOperation
from chaos.sim.faulty_leader import FOR_EVER_MS
from chaos.sim.randomness import Streams
from cluster.foundation.session.operations import Kind

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

GATEWAY_PARTITION = 0.3
"""Share of seeds that run this phase after all other faults are healed."""
SERVED_MS = 20_000.0
LOOK_MS = 50.0
ARRIVES_MS = 250.0
"""The time that messages between the two get to arrive after the link is healed, before the next fault."""
PARTED_NUMBERS = 2_000_000
"""The first number that this phase appends to the ledger."""
NAME = ("ledger", "a")


class PartitionKind(Enum):
    """The kinds of network partition that the simulator can inject between a gateway and a shard leader."""

    UNHEARD = "the gateway has just started: it is connected to the leader, and has not heard it yet"
    ONE_WAY = "the gateway still hears the leader"
    BOTH_WAYS = "neither hears the other any more"


def parting_of(seed: int) -> PartitionKind:
    """The kind of partition that a seed uses."""
    return Streams(seed).named("parting/unheard").choices(list(PartitionKind), (1, 1, 3))[0]


def partition_gateway(world: World) -> None:
    """Partition a document's leader from another node, move all clients to that node, and wait until each completes a write.

    Raises Violation if a client is not served in time. Does nothing if a node is missing, because a quorum may then need both.
    """
    pair = leader_and_gateway(world)
    if pair is None or world.operator.unfinished():
        return
    leader, gateway = pair
    parting = parting_of(world.scenario.seed)
    if parting is PartitionKind.UNHEARD:
        gateway.kill(1.0)
        gateway.restart()
        world.run_until(world.now_ms + SERVED_MS, lambda: world.network.links[gateway.name, leader.name].up, 0.0)
    world.note("fault", gateway.name, f"is parted from {leader.name}: {parting.value}")
    world.marks["gateways_parted"] += 1
    links = [] if parting is PartitionKind.ONE_WAY else [(leader.name, gateway.name)]
    links.append((gateway.name, leader.name))
    for link in links:
        world.network.cut(link, FOR_EVER_MS)
    for client in world.clients:
        client.move_to(gateway.name)
    waiting: dict[int, Call | None] = dict.fromkeys(range(len(world.clients)))
    ends_ms, asked = world.now_ms + SERVED_MS, 0
    while waiting:
        if world.now_ms >= ends_ms:
            who = ", ".join(world.clients[number].name for number in waiting)
            raise Violation(
                "liveness",
                f"{who}: not served for {SERVED_MS:.0f} ms during a partition between {gateway.name} and {leader.name}",
            )
        for number, call in list(waiting.items()):
            if call is None or call.gave_up:
                payload = b'{"number":%d}' % (PARTED_NUMBERS + asked)
                world.clients[number].perform(ScheduledOperation(SAFETY_MS, number, Kind.SEND, *NAME, "append", payload))
                waiting[number], asked = world.history.calls[-1], asked + 1
            elif call.reply is not None:
                del waiting[number]
        world.run_until(world.now_ms + LOOK_MS)
    world.note("heal", gateway.name, f"reaches {leader.name} again")
    for link in links:
        world.network.mend(link)
    world.run_until(world.now_ms + ARRIVES_MS)


def leader_and_gateway(world: World) -> tuple[SimulatedNode, SimulatedNode] | None:
    """The leader of the document's shard, and another node. None if a node is missing."""
    nodes = world.running()
    if len(nodes) < len(world.nodes) or any(node.lost for node in nodes):
        return None
    shard = nodes[0].core.routing.shard_of(*NAME)
    leaders = [node for node in nodes if shard in node.core.replicas and node.core.replicas[shard].serves]
    if len(leaders) != 1:
        return None
    return leaders[0], world.streams.named("parting").choice([node for node in nodes if node is not leaders[0]])
