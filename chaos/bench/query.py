"""Measures the update latency and CPU cost of live queries, compared with watching a single document.

On the same cluster, the same simulated pages alternate between watching a list of 20 documents and watching one document. The
benchmark then measures batched writes without and with a viewer.
"""

from __future__ import annotations

import statistics
from pathlib import Path
from typing import Any

from chaos.bench.lists import SPACE, Job
from chaos.bench.measuring import ProgressCallback, generate
from chaos.bench.pages import OPEN_TIMEOUT_S
from chaos.documents import score
from chaos.live.processes import LiveCluster

SPARE_S = 120


async def bench_query(
    folder: Path,
    say: ProgressCallback,
    *,
    pages: int,
    watches: int,
    documents: int = 50,
    shards: int = 4,
    nodes: int,
    pause_s: float,
    seconds: float,
    repeat: int,
) -> dict[str, Any]:
    """Run the benchmark in an empty directory. `watches` is the number of pages per connection. Raises RunFailed."""
    found: dict[str, list[dict[str, Any]]] = {"list": [], "document": []}
    async with LiveCluster(folder / "moot", nodes, shards=shards) as live:
        await live.deploy(SPACE, Path(score.__file__))
        async with live.client(principal="writer@bench") as client:
            for number in range(documents):
                await client.create(SPACE, f"d{number}", {"name": f"d{number}"})
                await client.send(SPACE, f"d{number}", "put", {"number": number + 1})
        job = Job(
            ports=[node.client_port for node in live.nodes],
            pids=live.pids,
            documents=documents,
            connections=max(1, pages // watches),
            watches=watches,
            lists=True,
            pause_s=pause_s,
            seconds=seconds,
        )
        for turn in range(repeat):
            for what, reports in found.items():
                say(f"run {turn + 1}/{repeat}: {pages:,} pages watch a {what}")
                job.lists = what == "list"
                reports.append(_load(job))
        say("batches of writes")
        job.batches = repeat
        batches = _load(job)["batch_cpu_us"]
    unwatched, watched = (statistics.median(each) for each in zip(*batches, strict=True))
    names = [name for name in found["list"][0] if name != "batch_cpu_us"]
    medians = {
        what: {name: round(statistics.median(report[name] for report in reports), 1) for name in names}
        for what, reports in found.items()
    }
    return {
        "pages": pages,
        "connections": job.connections,
        "nodes": nodes,
        "shards": shards,
        **medians,
        "cpu_ratio": round(medians["list"]["node_cpu_ms"] / medians["document"]["node_cpu_ms"], 2),
        "batch_cpu_us": round(unwatched),
        "watched_batch_cpu_us": round(watched),
        "batch_cpu_ratio": round(statistics.median(each[1] / each[0] for each in batches), 2),
    }


def _load(job: Job) -> dict[str, Any]:
    """Run the load generator once."""
    return generate(job, 2 * job.seconds * max(1, job.batches) + OPEN_TIMEOUT_S + SPARE_S)
