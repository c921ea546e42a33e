"""Checks how nodes judge their links. `chaos.sim.path_faults` calls these checks while it injects faults."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from chaos.checkers.violation import Violation
from cluster.foundation.session.operations import Reply
from cluster.ids import ShardId

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

CHECKER: Final = "paths"


def count_redials(world: World) -> int:
    """Return how often any node has replaced its connections."""
    return sum(link.redials for link in world.network.links.values())


def list_blocked(nodes: Iterable[SimulatedNode]) -> list[str]:
    """Describe the links that these nodes consider blocked."""
    return [f"{node.name} considers {peer} blocked" for node in nodes for peer in sorted(node.core.liveness.blocked)]


def check_undisturbed(world: World, redials_before: int, cause: str) -> None:
    """Raise Violation if a node has redialed, or considers a link blocked, although all links work."""
    if count_redials(world) > redials_before:
        raise Violation(CHECKER, f"a node replaced working connections because of {cause}")
    for blocked in list_blocked(world.running()):
        raise Violation(CHECKER, f"{blocked} because of {cause}")


def check_overtakes(took_ms: float, limit_ms: float, gateway: SimulatedNode) -> None:
    """Raise Violation if a small write has waited for a burst."""
    if took_ms > limit_ms:
        raise Violation(CHECKER, f"a small write at {gateway.name} waited for a burst for more than {limit_ms:.0f} ms")


def check_in_order(replies: Iterable[Reply]) -> None:
    """Raise Violation unless one stream's writes to a document were applied in the order of their IDs."""
    positions = [(each.epoch, each.index) for each in sorted(replies, key=lambda each: each.id) if each.failure is None]
    if positions != sorted(positions):
        raise Violation(CHECKER, f"writes to one document have overtaken each other: {positions}")


def check_named(node: SimulatedNode) -> None:
    """Raise Violation unless a node whose data does not arrive reports that."""
    if not any(sender == node.name for sender, _ in node.core.network.paths.list_blocked()):
        raise Violation(CHECKER, f"{node.name} does not report that its large packets are lost")


def check_follows(node: SimulatedNode, shard: ShardId) -> None:
    """Raise Violation if a node leads a shard although it knows that its links to all other voters are blocked."""
    replica = node.core.replicas.get(shard)
    if replica is None or not replica.leads:
        return
    others = {replica.members.node_of(voter) for voter in replica.raft.configuration.voters} - {node.name}
    if others and others <= node.core.liveness.blocked:
        raise Violation(CHECKER, f"{node.name} leads shard {shard} again, although all its links are blocked")
