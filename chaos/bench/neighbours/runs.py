"""Runs each workload on fresh nodes, and compares the runs with preemption on and off."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import statistics
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

from chaos.bench import load, send
from chaos.bench.measuring import ProgressCallback, RunFailed, machine, percentile
from chaos.bench.neighbours import upgrades
from chaos.bench.neighbours.workloads import WORKLOADS, Operations, Workload
from chaos.bench.neighbours.writers import SHARDS, Sample, neighbours_writing
from chaos.bench.pauses import probe
from chaos.bench.pauses.runs import take_turns
from chaos.bench.pauses.workloads import PATIENT
from chaos.live.hooks import HookedLauncher
from chaos.live.processes import LiveCluster
from cluster.errors import ClusterError
from cluster.foundation.command_errors import WrongUsage
from cluster.tools.local.examples import example
from cluster.tools.local.launcher import LAUNCHER, Launcher
from cluster.tools.local.local_cluster import describe_exit
from cluster.tools.projects.compilers import typescript_packages

ORDINARY: Final = "ordinary"
"""The workload without heavy work, which measures throughput."""
BACKGROUND_UPGRADE: Final = "background-upgrade"
"""The workload whose heavy work is no client's operation. Its runs share a cluster, which takes long to fill."""
NAMES: Final = (*WORKLOADS, BACKGROUND_UPGRADE, ORDINARY)
IN_FLIGHT: Final = (1, 256)
ORDINARY_DOCUMENTS: Final = 16
SETTLE_S: Final = 1.0
"""The time for checkpoints and followers to finish earlier work."""
REST_S: Final = 0.2
"""The pause after each heavy operation."""

Figures = dict[str, Any]
Period = tuple[float, float]


@dataclass(frozen=True, slots=True)
class Plan:
    """The parameters that all workloads share. compare: whether to also run with preemption off."""

    nodes: int
    seconds: float
    repeat: int
    compare: bool


def select_workloads(names: Sequence[str], say: ProgressCallback) -> list[str]:
    """Expand `all`, which omits the workloads that cannot be built. Raises WrongUsage."""
    for name in names:
        if name not in (*NAMES, "all"):
            raise WrongUsage(f"unknown workload {name!r}; choose from {', '.join(NAMES)}, or all")
    chosen = [name for name in NAMES if name in names or "all" in names]
    built = [name for name in chosen if name in WORKLOADS and WORKLOADS[name].needs_esbuild]
    try:
        typescript_packages(Path.cwd())
    except WrongUsage as error:
        if any(name in names for name in built):
            raise
        if built:
            say(f"omitted, because a package is missing ({error.next_step}): {', '.join(built)}")
        return [name for name in chosen if name not in built]
    return chosen


async def bench_neighbours(folder: Path, say: ProgressCallback, *, workloads: Sequence[str], plan: Plan) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Raises RunFailed."""
    heavy = []
    with contextlib.closing(HookedLauncher(folder / "site", [probe.install])) as launcher:
        for name in workloads:
            if name in WORKLOADS:
                run = partial(_run_heavy, folder, launcher, plan, WORKLOADS[name])
                heavy.append({"workload": name, **await _alternate(say, name, plan, run)})
        if BACKGROUND_UPGRADE in workloads:
            async with _fresh_cluster(folder, plan.nodes, {}, launcher) as live:
                await upgrades.create_backlog(live, say)
                run = partial(_run_upgrades, live, plan)
                heavy.append({"workload": BACKGROUND_UPGRADE, **await _alternate(say, BACKGROUND_UPGRADE, plan, run)})
    ordinary = []
    for in_flight in IN_FLIGHT if ORDINARY in workloads else ():
        run = partial(_run_ordinary, folder, plan, in_flight)
        ordinary.append({"in_flight": in_flight, **await _alternate(say, f"{ORDINARY}, {in_flight} in flight", plan, run)})
    return {**asdict(plan), **machine(), "workloads": heavy, "ordinary": ordinary}


async def _alternate(say: ProgressCallback, name: str, plan: Plan, run: Callable[[str], Awaitable[Figures]]) -> dict[str, Any]:
    """Run with each value of `preemption` in turn. Returns the medians, and the medians of the ratios within each round."""
    runs: dict[str, list[Figures]] = {"on": [], "off": []} if plan.compare else {"on": []}
    for number in range(plan.repeat):
        for preemption in reversed(runs) if number % 2 else runs:
            say(f"run {number + 1}/{plan.repeat}: {name}, preemption {preemption}")
            runs[preemption].append(await run(preemption))
    keys = [key for key, value in runs["on"][0].items() if isinstance(value, float)]
    found: dict[str, Any] = {
        preemption: {key: round(statistics.median(one[key] for one in each), 1) for key in keys} | {"runs": each}
        for preemption, each in runs.items()
    }
    if plan.compare:
        rounds = list(zip(runs["on"], runs["off"], strict=True))
        found["ratio"] = {key: round(statistics.median(on[key] / off[key] for on, off in rounds), 3) for key in keys}
    return found


@contextlib.asynccontextmanager
async def _fresh_cluster(
    folder: Path, nodes: int, settings: Mapping[str, str | int], launcher: Launcher = LAUNCHER
) -> AsyncIterator[LiveCluster]:
    """Start a cluster whose first node leads both shards, so that all runs have the same placement."""
    with tempfile.TemporaryDirectory(dir=folder) as own:
        live = LiveCluster(Path(own), nodes, shards=len(SHARDS), settings={"placement": "off", **settings})
        live.local.launcher = launcher
        async with live:
            try:
                await _lead_from_first_node(live)
                await live.deploy(load.SPACE, example(load.SPACE))
                yield live
            except ClusterError as error:
                raise RunFailed(describe_exit(live.local) or str(error)) from error


async def _lead_from_first_node(live: LiveCluster) -> None:
    for shard in SHARDS:
        await live.transfer(shard, live.nodes[0].node_id)


async def _restart(live: LiveCluster, preemption: str) -> None:
    await asyncio.to_thread(live.local.stop_all)
    for node in live.nodes:
        live.local.configure(node, preemption=preemption)
    live.start_all()
    await live.healthy()
    await _lead_from_first_node(live)


async def _run_ordinary(folder: Path, plan: Plan, in_flight: int, preemption: str) -> Figures:
    async with _fresh_cluster(folder, plan.nodes, {"preemption": preemption}) as live:
        report = send.load(live, in_flight, ORDINARY_DOCUMENTS, plan.seconds)
    return {"acked_per_s": report["per_s"], "nodes_cpu_us": sum(report["cpu_us_per_message"][node] for node in live.pids)}


async def _run_heavy(folder: Path, launcher: Launcher, plan: Plan, workload: Workload, preemption: str) -> Figures:
    """Measure three periods: the heavy operations alone, the neighbours alone, and both together."""
    async with (
        _fresh_cluster(folder, plan.nodes, {"preemption": preemption, **workload.settings}, launcher) as live,
        live.client(settings=PATIENT) as client,
    ):
        operations = await workload.prepare(live, client)
        await asyncio.sleep(SETTLE_S)
        idle_ms = await _repeat(itertools.islice(operations, workload.operations_max), plan.seconds)

        async with neighbours_writing(live.addresses[0]) as samples:
            quiet = await _stay_quiet(plan.seconds)

            await take_turns(live)
            began_s = time.monotonic()
            loaded_ms = await _repeat(itertools.islice(operations, workload.operations_max), plan.seconds)
            loud = (began_s, time.monotonic())
            turns = await take_turns(live)
    return {
        **_disturbance(samples, quiet, loud, turns),
        "idle_duration_ms": statistics.median(idle_ms),
        "loaded_duration_ms": statistics.median(loaded_ms),
    }


async def _run_upgrades(live: LiveCluster, plan: Plan, preemption: str) -> Figures:
    """Measure three periods: the neighbours alone, both together, and the upgrades alone. Durations are extrapolated."""
    await _restart(live, preemption)
    async with live.client(settings=PATIENT) as client:
        async with neighbours_writing(live.addresses[0]) as samples:
            quiet = await _stay_quiet(plan.seconds)

            await upgrades.start_upgrades(live, client)
            await take_turns(live)
            began_s = time.monotonic()
            loaded_per_s = await upgrades.measure_rate(client, plan.seconds)
            loud = (began_s, time.monotonic())
            turns = await take_turns(live)

        await asyncio.sleep(SETTLE_S)
        idle_per_s = await upgrades.measure_rate(client, plan.seconds)
    return {
        **_disturbance(samples, quiet, loud, turns),
        "idle_duration_ms": 1000 * upgrades.DOCUMENTS / idle_per_s,
        "loaded_duration_ms": 1000 * upgrades.DOCUMENTS / loaded_per_s,
        "idle_upgrades_per_s": idle_per_s,
        "loaded_upgrades_per_s": loaded_per_s,
    }


async def _stay_quiet(seconds: float) -> Period:
    await asyncio.sleep(SETTLE_S)
    began_s = time.monotonic()
    await asyncio.sleep(seconds)
    return began_s, time.monotonic()


def _disturbance(samples: list[Sample], quiet: Period, loud: Period, turns: list[Figures]) -> Figures:
    return {
        "p99_alone_ms": _p99_ms(samples, quiet, SHARDS),
        "p99_same_shard_ms": _p99_ms(samples, loud, SHARDS[:1]),
        "p99_other_shard_ms": _p99_ms(samples, loud, SHARDS[1:]),
        "longest_turn_ms": turns[0]["cpu_ms"],
        "longest_turns": turns,
    }


async def _repeat(operations: Operations, seconds: float) -> list[float]:
    """Run one operation at a time until they or the seconds run out. Returns their durations in milliseconds."""
    durations_ms = []
    ends_s = time.monotonic() + seconds
    for operation in operations:
        began_s = time.monotonic()
        await operation()
        durations_ms.append(1000 * (time.monotonic() - began_s))
        await asyncio.sleep(REST_S)
        if time.monotonic() >= ends_s:
            break
    return durations_ms


def _p99_ms(samples: list[Sample], period: Period, shards: Sequence[int]) -> float:
    began_s, ended_s = period
    latencies_ms = sorted(each.latency_ms for each in samples if each.shard in shards and began_s <= each.due_s < ended_s)
    return percentile(latencies_ms, 99)
