"""A phase in which one leader stays faulty while all other nodes are healthy. The healthy majority must take over.

A cluster must work not only when everything is healed, but whenever a majority is healthy. Only this phase exposes a leader
that cannot make progress and does not notice: it receives nothing, its disk hangs, or its process is paused. Huang et al.
(2017) call these gray failures.

Invariant: the other nodes do not depend on this leader. A corrupt checkpoint is repaired from another node, which takes time,
and until then a lagging replica can get a snapshot only from a node whose checkpoints are all intact. If the leader is the only
such node, its fault would be a second loss of the same state, which three replicas cannot survive. The same applies while one
of three replicas has diverged and the other two must outvote it.
"""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING

from cluster.errors import StorageDamaged
from cluster.ids import ShardId
from cluster.raft.quorum import majority
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

FOR_EVER_MS = 1e9
SICK_SHARD = ShardId(1)
"""The shard whose leader gets the fault."""
RECOVERY_MS = 5_000.0
"""How long the phase waits for corrupt or diverged data to be repaired from another node."""


class LeaderFault(enum.Enum):
    """A kind of gray failure that continues to affect a leader after all other faults are healed.

    DEAF: it can send but not receive.
    MUTE: it can receive but not send.
    HUNG: its disk syncs never return.
    FROZEN: its process is paused, and its connections stay open.
    FULL: its disk is nearly full, so it rejects commands. Raft cannot detect this, so the placement controller must act.
    """

    DEAF = "deaf"
    MUTE = "mute"
    HUNG = "hung"
    FROZEN = "frozen"
    FULL = "full"


SEEN_BY_RAFT = (LeaderFault.DEAF, LeaderFault.MUTE, LeaderFault.HUNG, LeaderFault.FROZEN)


def begin_leader_fault(world: World, fault: LeaderFault) -> SimulatedNode | None:
    """Inject a fault at the leader of shard 1, once the other nodes do not depend on it. Clients avoid that node.

    Returns None if they still depend on it after RECOVERY_MS, or if a node is missing.
    """
    if any(node.lost or not node.up or node.wiped for node in world.nodes.values()):
        return None
    world.divergences.touch()  # a command reveals replicas that differ
    world.run_until(world.now_ms + RECOVERY_MS, lambda: _dispensable_leader(world) is not None)
    node = _dispensable_leader(world)
    if node is None:
        return None
    world.note("fault", node.name, f"is {fault.value} from now on")
    world.marks["leaders_ill_for_good"] += 1
    others = [name for name in world.names if name != node.name]
    if fault is LeaderFault.HUNG:
        node.sync_slow_ms += FOR_EVER_MS
    elif fault is LeaderFault.FROZEN:
        node.freeze()
    elif fault is LeaderFault.FULL:
        node.storage_full = "the disk is nearly full (asked for by the simulation)"
    else:
        for other in others:
            world.network.cut((other, node.name) if fault is LeaderFault.DEAF else (node.name, other), FOR_EVER_MS)
    world.avoid(node)
    return node


def _dispensable_leader(world: World) -> SimulatedNode | None:
    """The leader of shard 1, if the other nodes are healthy and hold a quorum and the whole state of every shard."""
    if any(node.lost or not node.up or node.wiped for node in world.nodes.values()) or world.divergences.unfinished():
        return None
    for node in world.running():
        if SICK_SHARD in node.core.replicas and node.core.replicas[SICK_SHARD].leads:
            others = [other for other in world.running() if other is not node]
            whole = all(keeps_state(each.shard, others) for each in world.splits.shard_map.shards)
            return node if whole and not is_needed_for_quorum(node, others) else None
    return None


def is_needed_for_quorum(node: SimulatedNode, others: list[SimulatedNode]) -> bool:
    """Whether a shard has no quorum without this node, as when one of its three replicas is lost or being replaced."""
    for shard, replica in node.core.replicas.items():
        configuration = replica.raft.configuration
        running = {other.core.replicas[shard].replica for other in others if shard in other.core.replicas}
        for voters in (configuration.voters, configuration.outgoing):
            if replica.replica in voters and len(running.intersection(voters)) < majority(len(voters)):
                return True
    return False


def keeps_state(shard: ShardId, nodes: list[SimulatedNode]) -> bool:
    """Whether these nodes can bring all their replicas of a shard up to date without help from another node.

    They can if all their replicas are healthy, because the most advanced one sends snapshots to the others. A corrupt replica
    cannot send a snapshot, so a healthy one must be able to catch up from its log, which is not compacted further while it
    applies nothing. A replica with latent corruption may fail at any time, so it makes the result False.
    """
    healthy = []
    floor = 0
    for node in nodes:
        replica = node.core.replicas.get(shard)
        if replica is None or not replica.raft.configuration.voters:  # it still waits for its state
            continue
        if not replica.health.may_lead:
            floor = max(floor, replica.raft.snapshot.index)
        elif _has_undetected_rot(node, shard):
            return False
        else:
            healthy.append(replica.raft.last_index)
    return max(healthy, default=-1) >= floor


def _has_undetected_rot(node: SimulatedNode, shard: ShardId) -> bool:
    """Whether a corrupt checkpoint of this shard is still on the disk, and has not been overwritten or deleted."""
    for family, key in node.disk.rotten:
        if family is Family.RECORDS and key.startswith(shard.to_bytes(4, "big")):
            value = node.disk.peek(family, key)
            try:
                if value is not None:
                    keys.unseal(family, key, value)
            except StorageDamaged:
                return True
    return False


def end_leader_fault(world: World, node: SimulatedNode, fault: LeaderFault) -> None:
    """End the fault. A process whose sync never returned is killed and restarted by an operator."""
    world.note("heal", node.name, f"is not {fault.value} any more")
    if fault is LeaderFault.HUNG:
        node.sync_slow_ms -= FOR_EVER_MS
        node.kill(0.0)
        node.restart()
    elif fault is LeaderFault.FROZEN:
        node.thaw(node.lives)
    elif fault is LeaderFault.FULL:
        node.storage_full = ""
    else:
        for other in world.names:
            if other != node.name:
                world.network.mend((other, node.name) if fault is LeaderFault.DEAF else (node.name, other))
    world.avoid(None)
