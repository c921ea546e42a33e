"""Runs each workload at each size on fresh servers."""

from __future__ import annotations

import asyncio
import json
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

from chaos.bench.etcd import EtcdCluster
from chaos.bench.h2load import require
from chaos.bench.measuring import ProgressCallback, RunFailed, machine, percentile
from chaos.bench.pauses import probe, workloads
from chaos.live.hooks import HookedLauncher
from chaos.live.processes import LiveCluster, until
from cluster.foundation.http2.status import RpcError
from cluster.node.watchdogs.open_files import raise_limit

ON_MOOT: Final = {"documents": workloads.documents, "rows": workloads.rows, "rooms": workloads.rooms}
PROGRAMS: Final = {"rooms": ("node", "nodejs"), "etcd": ("etcd", "etcd-server")}
"""The program that a workload needs, and its Debian package."""
WARM_UP_SHARE: Final = 0.05


@dataclass(frozen=True, slots=True)
class Plan:
    """The parameters that all runs share. `rate` is in writes per second."""

    nodes: int
    rate: int
    seconds: float


async def bench_pauses(folder: Path, say: ProgressCallback, *, runs: Sequence[tuple[str, int]], plan: Plan) -> dict[str, Any]:
    """Run the benchmark in an empty directory. `runs` lists workloads with their sizes. Raises ToolMissing or RunFailed."""
    for name, _ in runs:
        if name in PROGRAMS:
            require(*PROGRAMS[name])
    raise_limit()
    results = []
    with closing(HookedLauncher(folder / "site", [probe.install])) as launcher:
        for name, size in runs:
            say(f"{name}: {size:,}")
            run = partial(_run_moot, launcher, name) if name in ON_MOOT else _run_etcd
            with tempfile.TemporaryDirectory(dir=folder) as own:
                try:
                    results.append({"workload": name, "size": size, **await run(Path(own), size, plan)})
                except RpcError as error:
                    raise RunFailed(f"cannot fill {name} to {size:,}: {error}") from None
    return {**asdict(plan), **machine(), "runs": results}


async def _run_moot(launcher: HookedLauncher, name: str, folder: Path, size: int, plan: Plan) -> dict[str, Any]:
    live = LiveCluster(folder, plan.nodes)
    live.local.launcher = launcher
    async with live:
        async with ON_MOOT[name](live, size) as load:
            await load(plan.rate, WARM_UP_SHARE * plan.seconds)
            await take_turns(live)
            latencies_ms = await load(plan.rate, plan.seconds)
            turns = await take_turns(live)
        loading = await _reload_sheet(live) if name == "rows" else {}
    return {**_summarize(latencies_ms), **loading, "longest_turn_ms": turns[0]["cpu_ms"], "longest_turns": turns}


async def _run_etcd(folder: Path, size: int, plan: Plan) -> dict[str, Any]:
    with EtcdCluster(folder, size=plan.nodes) as cluster:
        async with workloads.etcd_keys(cluster, size) as load:
            await load(plan.rate, WARM_UP_SHARE * plan.seconds)
            return {**_summarize(await load(plan.rate, plan.seconds)), "version": cluster.version()}


def _summarize(latencies_ms: list[float]) -> dict[str, float]:
    ascending = sorted(latencies_ms)
    percents = {"p50_ms": 50, "p99_ms": 99, "p999_ms": 99.9, "max_ms": 100}
    return {"samples": len(ascending), **{name: round(percentile(ascending, each), 1) for name, each in percents.items()}}


async def _reload_sheet(live: LiveCluster) -> dict[str, float]:
    """Restart the nodes, and measure the time and the longest turn until they have acknowledged an edit."""
    await live.kill_all()
    began = time.monotonic()
    live.start_all()
    await live.healthy()
    async with live.client(settings=workloads.PATIENT) as client:
        await client.send(*workloads.SHEET, "edit", {"row": 0})
    return {"restart_s": round(time.monotonic() - began, 2), "loading_turn_ms": (await take_turns(live))[0]["cpu_ms"]}


async def take_turns(live: LiveCluster) -> list[dict[str, Any]]:
    """Return the longest turns of the running nodes since the last call, longest first."""
    turns = []
    for node in live.running():
        report = live.local.directory(node) / probe.REPORT_FILE
        live.process(node).send_signal(probe.REPORT_SIGNAL)
        await until(partial(asyncio.to_thread, report.exists), f"{node.node_id} reports its turns")
        turns += [{"node": node.node_id, **turn} for turn in json.loads(report.read_text())]
        report.unlink()
    return sorted(turns, key=lambda turn: -turn["cpu_ms"])[: probe.TURNS_KEPT]
