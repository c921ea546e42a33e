"""Counts the traffic, replica moves and exposure to failures of a balanced cluster, in virtual time.

Traffic is what nodes send to each other. That of an event is the excess over the idle rate, so small values are approximate.
"""

from __future__ import annotations

import base64
import math
from collections.abc import Callable, Collection, Iterable
from functools import partial
from itertools import combinations
from pathlib import Path
from typing import Any, Final

import msgspec

from chaos.bench.measuring import ProgressCallback
from chaos.bench.scale.virtual import RULES, VirtualCluster
from cluster.documents.deploy.bundle import from_path
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_SHARD, NodeId
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.placement.reports import IDLE_REPORT_MS
from cluster.tools.local.examples import example

SPACE: Final = "counter"
OPERATIONS: Final = 300
"""The number of writes and of reads. They are sequential, so none share a batch."""
WRITE: Final = msgspec.json.encode({"value": "x" * 100})
QUIET_MS: Final = 2_000.0
"""The time for the effects of an event to subside. It is shorter than the delay before rebalancing."""
FAILED_NODES: Final = 3


async def bench_scale(folder: Path, say: ProgressCallback, *, sizes: tuple[int, ...], shards_per_node: int) -> dict[str, Any]:
    """Measure a cluster of each size. Raises RunFailed."""
    clusters = []
    for size in sizes:
        say(f"{size} nodes with {size * shards_per_node} shards")
        clusters.append(measure(size, size * shards_per_node))
    return {"clusters": clusters}


def measure(size: int, shards: int) -> dict[str, float]:
    """Grow a cluster to `size` nodes, measure it, and then measure the join of one more node."""
    cluster = VirtualCluster(size, shards)
    bundle = base64.b64encode(from_path(example(SPACE)).encode()).decode()
    cluster.operate(Kind.SEND, "deploy", {"space": SPACE, "bundle": bundle})
    found: dict[str, float] = {"nodes": size, "shards": shards, "growth_moves": _balance(cluster)}
    use = partial(_use, cluster)
    use(Kind.CREATE, "", b"{}", 1)
    cluster.run(QUIET_MS)

    core = cluster.system_leader.core
    groups = [[place.node for place in shard.replicas] for shard in core.routing.map.shards]
    found["connections"] = 2 * len(Lane) * len(core.connected)
    found["metadata_bytes"] = len(core.metadata.encode())
    found["quorum_loss_percent"] = 100 * quorum_loss_share(cluster.nodes, groups)

    idle = _traffic(cluster, partial(cluster.run, IDLE_REPORT_MS))
    for unit in ("messages", "bytes"):
        found[f"idle_{unit}"] = 1000 * idle[unit] / IDLE_REPORT_MS / size
        found[f"idle_system_{unit}"] = 1000 * idle[f"system_{unit}"] / IDLE_REPORT_MS

    def record(event: str, action: Callable[[], None], *, count: int = 1, nodes: int = 1) -> None:
        began_ms = cluster.now_ms

        def run() -> None:
            action()
            cluster.run(max(0.0, began_ms + QUIET_MS - cluster.now_ms))

        for key, total in _traffic(cluster, run).items():
            excess = max(0.0, total - idle[key] * (cluster.now_ms - began_ms) / IDLE_REPORT_MS) / count
            found[f"{event}_{key}"] = excess if key.startswith("system") else excess / nodes

    invitation = {"do": "invite", "secret": "00" * 32, "expires_ms": cluster.wall_ms + 3_600_000}
    record("write", partial(use, Kind.SEND, "put", WRITE, OPERATIONS), count=OPERATIONS)
    record("read", partial(use, Kind.READ, "", b"", OPERATIONS), count=OPERATIONS)
    record("change", partial(cluster.operate, Kind.SEND, "access", invitation), nodes=size)
    applied = cluster.system_leader.core.replicas[SYSTEM_SHARD].applied
    record("join", cluster.join, nodes=size)
    found["join_moves"] = _balance(cluster)
    found["join_system_entries"] = cluster.system_leader.core.replicas[SYSTEM_SHARD].applied - applied
    return {key: round(value, 1) for key, value in found.items()}


def quorum_loss_share(nodes: Collection[NodeId], groups: Iterable[Collection[NodeId]]) -> float:
    """Return the exact share of all sets of FAILED_NODES nodes whose failure leaves some group without a majority."""
    fatal: set[frozenset[NodeId]] = set()
    for voters in set(map(frozenset, groups)):
        needed = (len(voters) + 1) // 2
        for lost in combinations(voters, needed) if needed <= FAILED_NODES else ():
            others = combinations(set(nodes).difference(lost), FAILED_NODES - needed)
            fatal.update(frozenset((*lost, *rest)) for rest in others)
    return len(fatal) / math.comb(len(nodes), FAILED_NODES)


def _use(cluster: VirtualCluster, kind: Kind, channel: str, payload: bytes, count: int) -> None:
    """Run operations on one document, through a gateway that is not its leader and, if possible, has no replica of it."""
    shard = cluster.system_leader.core.routing.shard_of(SPACE, "a")
    gateway = min(cluster.nodes.values(), key=lambda node: (shard in node.core.replicas, bool(node.core.liveness.leads(shard))))
    for _ in range(count):
        cluster.call(gateway, Operation(1, kind, SPACE, "a", "user@bench", channel, payload))


def _traffic(cluster: VirtualCluster, action: Callable[[], None]) -> dict[str, int]:
    """Return what all nodes, and what the leader of shard 0, send during an action."""
    leader = cluster.system_leader.name
    cluster.messages.clear()
    cluster.bytes.clear()
    action()
    return {
        "messages": cluster.messages.total(),
        "bytes": cluster.bytes.total(),
        "system_messages": cluster.messages[leader],
        "system_bytes": cluster.bytes[leader],
    }


def _balance(cluster: VirtualCluster) -> int:
    """Wait until the placement controller has nothing left to do. Returns the number of replicas that it created."""
    seen = _replicas(cluster)
    before, busy_ms = len(seen), cluster.now_ms

    def settled() -> bool:
        nonlocal busy_ms
        seen.update(_replicas(cluster))
        plan = cluster.system_leader.core.replica_set.placement.controller.plan
        if plan is None or not plan.settled:
            busy_ms = cluster.now_ms
        return cluster.now_ms - busy_ms > RULES.balance_after_ms

    cluster.run_until(settled, "balance", every_ms=250.0)
    return len(seen) - before


def _replicas(cluster: VirtualCluster) -> set[tuple[int, int]]:
    return {(each.id, each.replica) for node in cluster.nodes.values() for each in node.core.replicas.values()}
