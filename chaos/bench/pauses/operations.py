"""`moot bench operations`: measures a failover, a deployment and a split of one large shard, with cold caches."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from chaos.bench.measuring import ProgressCallback, machine
from chaos.bench.pauses import probe
from chaos.bench.pauses.runs import take_turns
from chaos.bench.pauses.workloads import PATIENT, fill
from chaos.live.hooks import HookedLauncher
from chaos.live.processes import LiveCluster, until

SPACE: Final = "jobs"
SOURCE: Final = Path(__file__).with_name("job.py")
WORKER: Final = "runner@service"
SHARD: Final = 1
MIDDLE_HASH: Final = 1 << 31
HISTORIES_READ: Final = 12
TIMEOUT_S: Final = 1_200.0


async def bench_operations(folder: Path, say: ProgressCallback, *, documents: int) -> dict[str, Any]:
    """Run the benchmark on three nodes in an empty directory."""
    live = LiveCluster(folder / "cluster", 3, shards=1, settings={"placement": "off"})
    steps: list[dict[str, Any]] = []

    async def measure(name: str, operation: Awaitable[object]) -> None:
        say(name)
        began = time.monotonic()
        await operation
        seconds, turns = round(time.monotonic() - began, 2), await take_turns(live)
        steps.append({"step": name, "seconds": seconds, "longest_turn_ms": turns[0]["cpu_ms"], "longest_turns": turns})

    with closing(HookedLauncher(folder / "site", [probe.install])) as live.local.launcher:
        async with live:
            say(f"creating {documents:,} documents")
            await _create_documents(live, documents)
            await _start_stopped_nodes(live)
            await measure("failover", _fail_over(live))

            await _start_stopped_nodes(live)
            await measure("deployment", _remove_handler(live, folder / SOURCE.name))
            await measure("split", _split(live))
            await measure("history", _read_last_histories(live, documents))
    return {"documents": documents, **machine(), "steps": steps}


def _make_key(number: int) -> str:
    return f"j{number:08}"


async def _create_documents(live: LiveCluster, count: int) -> None:
    """Fill the shard, and stop all nodes to empty their caches."""
    await live.deploy(SPACE, SOURCE)
    async with live.client(settings=PATIENT) as client:
        await fill(lambda number: client.create(SPACE, _make_key(number)), count)
    await live.converged(SPACE, _make_key(count - 1), 1, TIMEOUT_S)
    await asyncio.gather(*(live.ask(node, "Checkpoint", timeout_s=TIMEOUT_S) for node in live.nodes))
    await asyncio.to_thread(live.local.stop_all)


async def _start_stopped_nodes(live: LiveCluster) -> None:
    live.start_all()
    await live.healthy(TIMEOUT_S)
    await take_turns(live)  # a starting node serves no client, so its turns do not count


async def _fail_over(live: LiveCluster) -> None:
    """Kill the leader, and wait for an ask and a write. The ask comes first, so that it finds the code uncompiled."""
    await live.kill(await live.leader_of(SPACE, _make_key(0)))
    async with live.client(*live.running(), principal=WORKER, settings=PATIENT) as client:
        async for _ in client.asks(SPACE):
            break
        await client.send(SPACE, _make_key(0), "touch")


async def _remove_handler(live: LiveCluster, file: Path) -> None:
    """Deploy code without one alarm handler, for which the leader must check every pending alarm."""
    source = SOURCE.read_text().replace("version=1", "version=2").replace("never_scheduled", "renamed")
    await asyncio.to_thread(file.write_text, source)
    await live.deploy(SPACE, file)


async def _split(live: LiveCluster) -> None:
    async def is_divided() -> bool:
        return bool((await live.ask(live.nodes[0], "SplitShard", shard_id=SHARD, at=MIDDLE_HASH)).divided)

    await until(is_divided, "the shard has split", TIMEOUT_S)


async def _read_last_histories(live: LiveCluster, count: int) -> None:
    """Wait until every node serves the histories of the highest keys, which a parent hands over last."""

    async def are_readable() -> bool:
        for number in range(count)[-HISTORIES_READ:]:
            for node in live.nodes:
                if not (await live.ask(node, "ReadHistory", document={"space": SPACE, "key": _make_key(number)})).commands:
                    return False
        return True

    await until(are_readable, "the history is readable", TIMEOUT_S)
