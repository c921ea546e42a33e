"""Measures the cost of watching documents over WebSockets: CPU time per delta, delta latency, and memory per viewer."""

from __future__ import annotations

import statistics
from pathlib import Path
from typing import Any, Final

from chaos.bench.measuring import ProgressCallback, generate, machine
from chaos.bench.pages import KEY_PREFIX, OPEN_TIMEOUT_S, SPACE, STUCK_TIMEOUT_S, Job
from chaos.live.processes import LiveCluster
from cluster.tools.local.examples import example

SPARE_S: Final = 60
TIMES: Final = ("p50_ms", "p99_ms", "max_ms", "own_p50_ms", "own_p99_ms")


async def bench_watch(
    folder: Path,
    say: ProgressCallback,
    *,
    viewers: int,
    documents: int,
    deltas_per_s: int,
    nodes: int,
    seconds: float,
    repeat: int,
    stuck: int,
    away: bool,
) -> dict[str, Any]:
    """Run the benchmark in an empty directory, with a new cluster for each run. Raises RunFailed.

    stuck: the number of pages that never read. They are used only in the first run, because disconnecting them takes a minute.
    away: whether to connect pages only to followers.
    """
    runs = []
    leader_cpu_us = []
    for turn in range(repeat):
        async with LiveCluster(folder / str(turn), nodes, shards=1) as live:
            await live.deploy(SPACE, example(SPACE))
            leader = await live.leader_of(SPACE, f"{KEY_PREFIX}0")
            at = [*(node for node in live.nodes if node is not leader), leader]
            say(f"run {turn + 1}/{repeat}: {viewers:,} pages")
            job = Job(
                ports=[node.client_port for node in at if node is not leader or not away],
                pids={node.node_id: node.pid for node in at},
                viewers=viewers,
                documents=documents,
                deltas_per_s=deltas_per_s,
                seconds=seconds,
                stuck=0 if turn else stuck,
            )
            runs.append(generate(job, seconds + OPEN_TIMEOUT_S + STUCK_TIMEOUT_S + SPARE_S))
            leader_cpu_us.append(1e6 * runs[-1]["cpu_s"][leader.node_id] * viewers / documents / runs[-1]["deltas"])
    cpu_us = {
        name: round(statistics.median(1e6 * run["cpu_s"][name] / run["deltas"] for run in runs), 1)
        for name in sorted(runs[0]["cpu_s"])
    }
    return {
        "viewers": viewers,
        "documents": documents,
        "nodes": nodes,
        "away": away,
        "seconds": seconds,
        "repeat": repeat,
        "deltas_per_s": round(statistics.median(run["deltas"] / run["wall_s"] for run in runs)),
        "node_cpu_us_per_delta": round(sum(value for name, value in cpu_us.items() if name != "client"), 1),
        "cpu_us_per_delta": cpu_us,
        "leader_cpu_us_per_change": round(statistics.median(leader_cpu_us)),
        **{name: round(statistics.median(run[name] for run in runs), 1) for name in TIMES},
        "waited_percent": {
            name: round(statistics.median(100 * run["waited_s"][name] / run["wall_s"] for run in runs)) for name in cpu_us
        },
        "viewer_bytes": round(statistics.median(run["viewer_bytes"] for run in runs)),
        "stuck": stuck,
        "stuck_bytes": runs[0]["stuck_bytes"],
        "stuck_ended_s": round(runs[0]["stuck_ended_s"], 1),
        **machine(),
    }
