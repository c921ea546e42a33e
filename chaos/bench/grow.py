"""Measures how a cluster's costs scale with the number of stored documents, while the working set stays constant.

Documents are created in steps, each of which multiplies their number by ten. After each step, the benchmark writes to the same
active documents, kills and restarts a node, and lets an extra node join, receive a replica and leave. Costs that depend on the
working set stay flat. Costs that depend on the stored documents grow, as the ratio of the last step to the first shows.

created_per_s        acknowledged creations per second in this step, over sessions to all nodes
acked_per_s, p50_ms, p99_ms   throughput and latency of messages to the active documents, with one in flight to each
cpu_us_per_message   CPU time per message, of all nodes and the client together
rss_bytes            resident memory of each node after these messages
in_memory            documents in memory on each node
disk_bytes           size of each node's directory
restart_s            time from kill -9 of a node until a linearizable read through its gateway
current_s            time from kill -9 until its replicas have caught up
restarted_rss_bytes  resident memory of that node after the active documents are written to again
join_s               time from starting an extra node until it has joined and served a linearizable read
replica_s            time from requesting a replica on that node until it votes, which transfers all of the shard's documents

Automatic placement is disabled, so that splits and moves do not affect the results.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

from chaos.bench.idle import quiet
from chaos.bench.load import KEY_PREFIX, SPACE
from chaos.bench.measuring import ProgressCallback
from chaos.bench.send import load
from chaos.live.processes import LiveCluster, until
from cluster.client import Client
from cluster.foundation.command_errors import CommandFailed, Exit
from cluster.foundation.session.client_events import Settings
from cluster.ids import SYSTEM_SHARD
from cluster.tools.local.examples import example
from cluster.tools.local.local_cluster import LocalNode
from cluster.tools.rpc.leader import ShardLeader
from cluster.v1 import admin_pb2

NODES: Final = 3
STEPS: Final = (0.01, 0.1, 1.0)
"""The share of all documents that exists after each step."""
SETTINGS: Final = {"placement": "off"}
STORED_PREFIX: Final = "stored-"
CREATING: Final = 1_500
"""The concurrent creations per gateway: enough to batch several per log entry with 64 shards, without queueing for seconds."""
REPORT_EVERY: Final = 500
DISK_BYTES_PER_DOCUMENT: Final = 8_192
"""The disk space per document on all nodes together, including the temporary files of compactions."""
SAMPLE: Final = 64
"""The number of active documents compared to decide whether a node has caught up. They cover about as many shards."""
WITHIN_S: Final = 300.0
GROWING: Final = (
    "created_per_s",
    "acked_per_s",
    "p50_ms",
    "p99_ms",
    "cpu_us_per_message",
    "rss_bytes",
    "in_memory",
    "disk_bytes",
    "restart_s",
    "current_s",
    "restarted_rss_bytes",
    "join_s",
    "replica_s",
)
"""Measurements for which the ratio of the last step to the first is reported."""

OnCreated = Callable[[int], None]
"""Called with the number of documents that exist."""


async def bench_grow(
    folder: Path,
    say: ProgressCallback,
    *,
    documents: int,
    shards: int,
    active: int,
    seconds: float,
    create_s: float,
    created: OnCreated,
) -> dict[str, Any]:
    """Run the benchmark in an empty directory.

    documents: the final number of documents, including the active ones.
    active: the number of documents that are written to after each step.
    seconds: the duration of each load.
    create_s: the total time limit for creating documents. If it expires, the last step has fewer documents.

    Raises RunFailed, NotReached, or CommandFailed if the disk is too small or a node exits.
    """
    _check_room(folder, documents)
    async with LiveCluster(folder / "moot", NODES, shards=shards, settings=SETTINGS) as live:
        await live.deploy(SPACE, example(SPACE))
        cluster = _Cluster(live, active, seconds, created)
        steps = []
        for count in sorted({max(active, round(documents * share)) for share in STEPS}):
            say(f"{count:,} documents")
            before = cluster.stored
            creating_s = await cluster.create(count, create_s)
            create_s -= creating_s
            per_s = round((cluster.stored - before) / creating_s)
            steps.append({"documents": cluster.documents, "created_per_s": per_s, **await cluster.measure(say)})
            if cluster.documents < count:
                say(f"creating took as long as it may: there are {cluster.documents:,} documents")
                break
    return {
        "documents": cluster.documents,
        "shards": shards,
        "active": active,
        "nodes": NODES,
        "seconds": seconds,
        "steps": steps,
        "ratio": {name: _ratio(steps[0][name], steps[-1][name]) for name in ("documents", *GROWING)},
    }


def _check_room(folder: Path, documents: int) -> None:
    free, needed = shutil.disk_usage(folder).free, documents * DISK_BYTES_PER_DOCUMENT
    if free < needed:
        raise CommandFailed(
            f"{documents:,} documents may take {needed >> 20:,} MiB for a while, and {folder} has {free >> 20:,} MiB",
            state="nothing was started",
            next_step="fewer --documents, or another disk: --folder DIR",
            code=Exit.USAGE,
            reason="DISK_TOO_SMALL",
        )


def mean_of(value: Any) -> float:
    """The mean over all nodes, if there is a value for each node."""
    return sum(value.values()) / len(value) if isinstance(value, dict) else float(value)


def _ratio(first: Any, last: Any) -> float | None:
    """The ratio of the last step to the first; None if the first is 0."""
    return round(mean_of(last) / mean_of(first), 2) if mean_of(first) else None


class _Cluster:
    """The driver of the growth benchmark, which fills a cluster with documents and measures the cluster after each increase in
    size.

    stored: the number of documents created, excluding those that the benchmark keeps active.
    """

    def __init__(self, live: LiveCluster, active: int, seconds: float, created: OnCreated) -> None:
        self._live = live
        self._active = active
        self._seconds = seconds
        self._created = created
        self.stored = 0

    @property
    def documents(self) -> int:
        """The number of documents. The load creates the active ones when it first writes to them."""
        return self._active + self.stored

    async def create(self, count: int, within_s: float) -> float:
        """Create documents until there are `count`, or until the time is over. Returns the seconds that it took."""
        began = time.monotonic()
        numbers = self._numbers(count - self._active, began + within_s)
        patient = Settings(operation_timeout_ms=120_000, reply_timeout_ms=30_000)
        async with contextlib.AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(self._live.client(node, settings=patient)) for node in self._live.nodes]
            await asyncio.gather(*(self._create(client, numbers) for client in clients for _ in range(CREATING)))
        self._created(self.documents)
        return time.monotonic() - began

    def _numbers(self, count: int, deadline: float) -> Iterator[int]:
        for number in range(self.stored, count):
            if time.monotonic() >= deadline:
                return
            yield number

    async def _create(self, client: Client, numbers: Iterator[int]) -> None:
        for number in numbers:
            await client.create(SPACE, f"{STORED_PREFIX}{number}")
            self.stored += 1
            if self.stored % REPORT_EVERY == 0:
                self._created(self.documents)

    async def measure(self, say: ProgressCallback) -> dict[str, Any]:
        """Measure one step. Waits first until the nodes have finished their work after creating documents."""
        live = self._live
        await quiet(live, say, self._seconds)
        say(f"writing to {self._active:,} of them")
        found = await self._load()
        found["rss_bytes"] = {node.node_id: self._rss(node) for node in live.nodes}
        found["in_memory"] = {
            node.node_id: (await self._live.ask(node, "GetStatus")).documents_in_memory for node in live.nodes
        }
        found["disk_bytes"] = {node.node_id: _bytes_below(live.local.data_path(node)) for node in live.nodes}
        restarted = live.nodes[-1]
        say(f"killing {restarted.node_id}, and starting it again")
        found |= await self._restart(restarted)
        await self._load()
        found["restarted_rss_bytes"] = self._rss(restarted)
        say("a further node joins, is given a replica, and leaves")
        return found | await self._join()

    async def _load(self) -> dict[str, Any]:
        """Send messages to the active documents."""
        report = await asyncio.to_thread(load, self._live, self._active, self._active, self._seconds)
        return {
            "acked_per_s": round(report["per_s"]),
            "p50_ms": round(report["p50_ms"], 2),
            "p99_ms": round(report["p99_ms"], 2),
            "cpu_us_per_message": round(sum(report["cpu_us_per_message"].values())),
        }

    def _rss(self, node: LocalNode) -> int:
        return int(self._live.process(node).memory_info().rss)

    async def _restart(self, node: LocalNode) -> dict[str, float]:
        """Kill and restart a node. Then transfer its leaderships back, so that every step starts from the same state."""
        other = self._live.nodes[0]
        led = [shard.shard_id for shard in (await self._live.ask(other, "ListShards")).shards if shard.leader == node.node_id]
        began = time.monotonic()
        await self._live.kill(node)
        self._live.local.start(node)
        await self._serves(node)
        restart_s = time.monotonic() - began
        await self._caught_up(node, other)
        current_s = time.monotonic() - began
        await self._live.healthy()
        for shard in led:
            await self._leader(shard).ask("TransferLeader", to_node=node.node_id)
        return {"restart_s": round(restart_s, 2), "current_s": round(current_s, 2)}

    async def _serves(self, node: LocalNode) -> None:
        await until(lambda: self._live.ask(node, "GetStatus"), f"{node.node_id} answers", WITHIN_S, exact=True)
        async with self._live.client(node) as client:
            await client.read(SPACE, f"{KEY_PREFIX}0")

    async def _caught_up(self, node: LocalNode, other: LocalNode) -> None:
        """Wait until a node has the sampled documents at the same positions as another one. There are no writes meanwhile."""
        for number in range(min(SAMPLE, self._active)):
            key = f"{KEY_PREFIX}{number}"
            wanted = (await self._live.inspect(other, SPACE, key)).position

            async def probe(key: str = key, wanted: Any = wanted) -> bool:
                return bool((await self._live.inspect(node, SPACE, key)).position == wanted)

            await until(probe, f"{node.node_id} has {key} as {other.node_id} has it", WITHIN_S, exact=True)

    async def _join(self) -> dict[str, float]:
        """Add a node, move one replica to it and back, and remove it."""
        live = self._live
        node = live.local.add()
        began = time.monotonic()
        live.local.start(node)
        await self._serves(node)
        join_s = time.monotonic() - began
        shards = (await live.ask(node, "ListShards")).shards
        moved, leader = next((shard.shard_id, shard.leader) for shard in shards if shard.shard_id != SYSTEM_SHARD)
        other = next(each for each in live.nodes if each.node_id not in (leader, node.node_id))
        began = time.monotonic()
        await self._move(moved, other, node)
        replica_s = time.monotonic() - began
        await self._move(moved, node, other)
        await self._leave(node)
        return {"join_s": round(join_s, 2), "replica_s": round(replica_s, 2)}

    async def _move(self, shard: int, leaving: LocalNode, joining: LocalNode) -> None:
        leader = self._leader(shard)

        async def probe() -> bool:
            answer = await leader.attempt("MoveReplica", from_node=leaving.node_id, to_node=joining.node_id)
            return answer is not None and bool(answer.done)

        await until(probe, f"shard {shard} goes from {leaving.node_id} to {joining.node_id}", WITHIN_S, exact=True)

    async def _leave(self, node: LocalNode) -> None:
        live = self._live
        wanted = admin_pb2.NODE_STANDING_DECOMMISSIONING

        async def probe() -> bool:
            answer = await live.ask(live.nodes[0], "ChangeStanding", node_id=node.node_id, standing=wanted)
            return bool(answer.standing == admin_pb2.NODE_STANDING_REMOVED)

        await until(probe, f"{node.node_id} leaves", WITHIN_S)
        await live.kill(node)
        live.local.forget(node)
        shutil.rmtree(live.local.directory(node))

    def _leader(self, shard: int) -> ShardLeader:
        places = {node.node_id: self._live.place(node) for node in self._live.nodes}
        return ShardLeader(shard, places, time.monotonic() + WITHIN_S)


def _bytes_below(folder: Path) -> int:
    """Return the disk space used by the files under a directory. A write-ahead log has two names, and counts once."""
    blocks = {}
    for path in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # a compaction removes files at any time
            status = path.stat()
            blocks[status.st_ino] = status.st_blocks
    return 512 * sum(blocks.values())
