"""Checks that a node is ready only once it has replayed its log, and that it stays ready however far it lags afterward."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.core.node_core import NodeCore
from cluster.node.core.readiness import Readiness, Status, logged_by
from cluster.shard.replica import ShardReplica

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

PROBE_EVERY_MS: Final = 20.0
TIMEOUT_MS: Final = 10.0
"""The election timeout that readiness assumes. It is tiny, so that compilations and elections outlast a node's patience."""


@dataclass(slots=True)
class _Process:
    """The readiness of one process, and what the checker has seen of it.

    logged: the last entry of each log at the start.
    was_current: whether all its replicas have been up to date while it was ready.
    """

    readiness: Readiness
    logged: dict[ShardId, LogIndex]
    probed_ms: float = 0.0
    was_current: bool = False


class ReadyMeansServing(Checker):
    """A checker that probes every node like a load balancer, and compares the answer with the node's replicas."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.large is None  # a probe may visit all replicas
        self._processes: dict[NodeId, _Process] = {}

    def booted(self, node: SimulatedNode) -> None:
        logged = logged_by(node.core)
        self._processes[node.name] = _Process(Readiness(TIMEOUT_MS, logged), logged)

    def turned(self, node: SimulatedNode) -> None:
        process = self._processes[node.name]
        now_ms = self.world.now_ms
        if now_ms - process.probed_ms < PROBE_EVERY_MS:
            return
        process.probed_ms = now_ms

        core = node.core
        readiness = process.readiness
        had_caught_up = readiness.has_caught_up
        status = readiness.update(readiness.look(core, node.clock_ms), node.clock_ms)
        if process.was_current and status is Status.CATCHING_UP:
            raise Violation("readiness", f"{node.name} left the rotation after all its replicas had caught up")
        if readiness.has_caught_up and not had_caught_up:
            for shard, last in process.logged.items():
                if shard in core.replicas and _replays(core, core.replicas[shard], last):
                    raise Violation("readiness", f"{node.name} is ready while it replays shard {shard} up to entry {last}")
        if status is Status.READY and not process.was_current:
            process.was_current = all(_is_current(core, replica) for replica in core.replicas.values()) and bool(core.replicas)


def _is_led(core: NodeCore, shard: ShardId) -> bool:
    routes = core.clients.routes
    return routes.is_led(shard) and routes.reachable_leader(shard) is not None


def _replays(core: NodeCore, replica: ShardReplica, last: LogIndex) -> bool:
    """Return whether a replica has committed entries left from before the start, and needs only time to apply them."""
    health = replica.health
    compiles = health.stalled.endswith("is being compiled") and not core.programs.missing and replica.stored.leaving is None
    is_sound = health.cause in ("", health.stalled) and not health.no_room and (compiles or not health.stalled)
    return is_sound and replica.applied < min(last, replica.raft.commit_index) and _is_led(core, replica.id)


def _is_current(core: NodeCore, replica: ShardReplica) -> bool:
    raft = replica.raft
    has_applied = raft.catch_up_index is not None and replica.applied >= max(raft.catch_up_index, raft.last_index)
    return has_applied and not replica.is_building and _is_led(core, replica.id)
