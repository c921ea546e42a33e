"""Measures the cost of links, using a chain of documents in which each re-exports the value of its predecessor.

A client writes to the first document and waits until a viewer of the last one sees the value. In one case a single node leads
all documents, and in the other the leaders alternate between two nodes. Both cases run two nodes, so the difference is the
network hop.

p50_ms, p99_ms      latency from the write until the viewer of the last document sees it
cpu_us_per_update   CPU time of both nodes per updated document, including its log entry and replication
ring_updates        the commands that one write causes when the chain is closed into a ring
ring_silent         whether the ring is quiescent after that
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from itertools import count, pairwise
from pathlib import Path
from typing import Any, Final

from chaos.bench import relay
from chaos.bench.measuring import ProgressCallback, cpu_s, percentile
from chaos.live.processes import LiveCluster, until
from cluster.client import Client
from cluster.client.watch import Watch

SPACE: Final = "relay"
WARM_UP: Final = 20
"""Writes before the measurement."""
SILENCE_S: Final = 1.0
RING_NUMBER: Final = 1_000_000_000


async def bench_links(folder: Path, say: ProgressCallback, *, chain: int, seconds: float) -> dict[str, Any]:
    """Run the benchmark in an empty directory, with `chain` documents and `seconds` per measurement."""
    async with LiveCluster(folder, 2, shards=2) as live:
        await live.deploy(SPACE, Path(relay.__file__))
        first, second = await _keys(live, 2 * chain)
        found: dict[str, Any] = {"chain": chain, "seconds": seconds}
        async with live.client() as client:
            say(f"{chain} documents at one node")
            found["one_node"] = await _measured(live, client, first[:chain], seconds)
            say(f"{chain} documents at two nodes in turn")
            alternating = [key for pair in zip(first[chain:], second, strict=False) for key in pair][:chain]
            found["two_nodes"] = await _measured(live, client, alternating, seconds)
            say("the same in a ring")
            return found | await _ring(client, alternating)


async def _keys(live: LiveCluster, wanted: int) -> list[list[str]]:
    """Return, for each node, `wanted` keys of documents that it leads."""
    # Placement also counts the system shard, so it may put the leaders of both document shards on one node.
    for shard, node in ((2, "n2"), (1, "n1")):
        await live.transfer(shard, node)
    found: dict[str, list[str]] = {node.node_id: [] for node in live.nodes}
    for number in count():
        if min(map(len, found.values())) >= wanted:
            return [keys[:wanted] for keys in found.values()]
        found[(await live.leader_of(SPACE, str(number))).node_id].append(str(number))
    raise AssertionError("there are always more numbers")


async def _measured(live: LiveCluster, client: Client, keys: Sequence[str], seconds: float) -> dict[str, float]:
    """Build a chain, and measure repeated writes to its first document."""
    await client.create(SPACE, keys[0])
    for before, key in pairwise(keys):
        await client.create(SPACE, key)
        await client.send(SPACE, key, "follow", {"before": before})
    async with client.watch(SPACE, keys[-1]) as last:
        for number in range(1, WARM_UP + 1):
            await _pass_on(client, keys[0], number, last)
        took_ms: list[float] = []
        nodes = [live.process(node) for node in live.nodes]
        began_s, before_s = time.perf_counter(), cpu_s(*nodes)
        while time.perf_counter() - began_s < seconds:
            took_ms.append(await _pass_on(client, keys[0], WARM_UP + 1 + len(took_ms), last))
        cpu_us = 1e6 * (cpu_s(*nodes) - before_s) / (len(took_ms) * len(keys))
    took_ms.sort()
    return {
        "writes": len(took_ms),
        "p50_ms": round(percentile(took_ms, 50), 2),
        "p99_ms": round(percentile(took_ms, 99), 2),
        "cpu_us_per_update": round(cpu_us),
    }


async def _pass_on(client: Client, first: str, number: int, last: Watch) -> float:
    """Write a number to the first document. Returns how long it took until a viewer of the last one saw it."""
    began_s = time.perf_counter()
    await client.send(SPACE, first, "put", {"number": number})
    async for change in last:
        if change.view["shown"] == number:
            break
    return (time.perf_counter() - began_s) * 1000


async def _ring(client: Client, keys: Sequence[str]) -> dict[str, Any]:
    """Close a chain into a ring, and write once."""
    last: Any = (await client.read(SPACE, keys[0])).value
    await client.send(SPACE, keys[0], "follow", {"before": keys[-1]})
    before = await _settled(client, keys, last["shown"])
    await client.send(SPACE, keys[0], "put", {"number": RING_NUMBER})
    settled = await _settled(client, keys, RING_NUMBER)
    await asyncio.sleep(SILENCE_S)
    return {"ring_updates": settled - before, "ring_silent": await _settled(client, keys, RING_NUMBER) == settled}


async def _settled(client: Client, keys: Sequence[str], number: int) -> int:
    """Wait until every document has received a number. Returns their total number of commands."""

    async def probe() -> int:
        answers: list[Any] = [await client.read(SPACE, key) for key in keys]
        heard = all(answer.value["heard"] == number for answer in answers)
        return sum(answer.position.index for answer in answers) if heard else 0

    return await until(probe, "every document has heard of the number")
