"""The liveness check: once the faults have ended, all work must finish and all replicas must catch up."""

from __future__ import annotations

from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.sim.node import SimulatedNode
from chaos.sim.world import World
from cluster.errors.obstacles import DocumentNotReady
from cluster.shard.replica import ShardReplica

HEAL_MS = 60_000.0


def converge(world: World, within_ms: float = HEAL_MS) -> None:
    """Run until nothing is unfinished. Raises Violation if that takes too long."""
    world.divergences.touch()
    world.links.watch()
    every_ms = 50.0 if world.scenario.large is None else 250.0  # each check visits all pairs of nodes
    if not world.run_until(world.now_ms + within_ms, lambda: not _unfinished(world), every_ms):
        raise Violation(
            "liveness", f"not converged {within_ms:.0f} ms after all faults were healed: {'; '.join(_unfinished(world)[:4])}"
        )


def _unfinished(world: World) -> list[str]:
    """What the run still waits for. Empty when the cluster has converged."""
    found = [
        f"{node.name} is not running ({node.deaths[-1:]})" for node in world.nodes.values() if not node.up and not node.lost
    ]
    found += [
        f"{node.name} was wiped and is not fenced" for node in world.nodes.values() if node.wiped and takes_part(world, node)
    ]
    found += [f"unanswered: {call}" for call in world.history.open]
    # Frames keep their order, so a slow one holds up its lane. Later phases allow only the time of a healthy network.
    found += [
        f"a delayed frame is in flight on {link}"
        for link in world.network.links.values()
        if max(link.arrives_ms) > world.now_ms + link.distance_ms + 2 * link.delay_ms
    ]
    found += world.operator.unfinished()
    for observer in world.observers[Observer.unfinished]:
        found += observer.unfinished()
    found += world.archiving.cold()
    if found:
        return found
    for shard in [each.shard for each in world.splits.shard_map.shards]:
        held = [node.core.replicas[shard] for node in world.running() if shard in node.core.replicas]
        leaders = [replica for replica in held if replica.serves]
        if len(leaders) != 1:
            found.append(f"shard {shard} has {len(leaders)} serving leaders")
        else:
            found += [_progress(replica) for replica in held if not _caught_up(replica, leaders[0])]
            found += _misplaced(world, leaders[0])
    versions = {node.name: node.core.metadata.current.version for node in world.running()}
    found += [
        f"{name} has version {version} of the cluster metadata"
        for name, version in versions.items()
        if version < max(versions.values())
    ]
    try:
        for observer in world.observers[Observer.behind]:
            found = found or observer.behind()
    except DocumentNotReady as error:
        return [error.message]  # a new leader has not run the document yet, and fetches its code now
    return found


def _misplaced(world: World, leader: ShardReplica) -> list[str]:
    """Mismatches between a shard's configuration and the replicas or shard maps of the nodes."""
    if leader.raft.configuration.outgoing:
        return [f"shard {leader.id} is inside a joint configuration"]
    places = dict(leader.raft.configuration.places)
    voters = {places[voter] for voter in leader.raft.configuration.voters}
    found = []
    some_gone = any(node.gone for node in world.nodes.values())
    for node in world.running():
        holds = leader.id in node.core.replicas
        if holds != (node.name in places.values()):
            found.append(f"{node.name} {'still holds' if holds else 'does not hold'} a replica of shard {leader.id}")
        named = {place.node for place in node.core.routing.map.shard(leader.id).replicas}
        has_left = not holds and node.name in named and all(world.nodes[name].up for name in named)
        if some_gone and not has_left:
            continue  # its replicas are being replaced, and a map may name a lost node until that is done
        if named != voters:
            found.append(f"{node.name} routes shard {leader.id} to {sorted(named)}, but its voters are {sorted(voters)}")
    return found


def takes_part(world: World, node: SimulatedNode) -> bool:
    """Whether a node is running and has a connection. Peers reject a boot generation that is lower than one they have seen."""
    return node.up and any(link.up for pair, link in world.network.links.items() if node.name in pair)


def _caught_up(replica: ShardReplica, leader: ShardReplica) -> bool:
    return (
        not replica.health.cause
        and replica.finished == leader.raft.commit_index == leader.raft.last_index == replica.raft.commit_index
    )


def _progress(replica: ShardReplica) -> str:
    place = f"{replica.node} has applied {replica.finished} of shard {replica.id} and committed {replica.raft.commit_index}"
    return f"{place} {replica.health.cause}"
