"""Measures the write throughput, latency and CPU cost of a local cluster, optionally compared with etcd.

It runs three real nodes with fsync, 100-byte messages, and a client in a separate process. For a comparison, the clusters run
side by side and are loaded in alternating order, so that other load on the machine affects them equally. A figure is the median
of several rounds, and a ratio is the median of the ratios within each round.
"""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, Final

from chaos.bench.etcd import EtcdCluster
from chaos.bench.load import KEY_PREFIX, PAYLOAD_BYTES, PRINCIPAL, SPACE, Job
from chaos.bench.measuring import ProgressCallback, generate, machine
from chaos.live.processes import LiveCluster
from cluster.tools.local.examples import example

UNLIMITED: Final = {"principal_operations_per_second": 1 << 30}
"""The settings that lift a secure node's per-principal rate limit."""
TOKEN_MS: Final = 86_400_000

Run = dict[str, Any]
"""A `Report` of load.py."""
Aim = Callable[[Job], Awaitable[Job]]
"""Directs a job at the current leader of one cluster."""


@dataclass(frozen=True, slots=True)
class Workload:
    """A kind of write load. etcd gets unary calls with the same keys, concurrency and deadlines."""

    mode: str
    is_spread: bool = False
    is_lone: bool = False
    deadlines: bool = False

    def jobs(self, levels: Sequence[int], documents: int, seconds: float) -> Iterator[Job]:
        """Yield a job for each concurrency level, still without a cluster."""
        for in_flight in (1,) if self.is_lone else levels:
            yield Job([], {}, self.mode, in_flight, documents if self.is_spread else 1, seconds, self.deadlines)


WORKLOADS: Final = {
    "session": Workload("session"),
    "calls": Workload("generic"),
    "typed": Workload("typed"),
    "deadline": Workload("generic", deadlines=True),
    "lone": Workload("session", is_lone=True),
    "spread": Workload("session", is_spread=True),
    "scattered": Workload("generic", is_spread=True),
}
"""Those with many documents come last, because the nodes write their checkpoints for seconds afterward."""


async def bench_send(
    folder: Path,
    say: ProgressCallback,
    *,
    workloads: Sequence[str],
    nodes: int,
    shards: int,
    seconds: float,
    levels: Sequence[int],
    repeat: int,
    documents: int,
    etcd: bool,
    tls: bool,
) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Raises RunFailed or ToolMissing.

    tls: also measure a secure cluster.
    """
    found = {"nodes": nodes, "shards": shards, "payload_bytes": PAYLOAD_BYTES, "seconds": seconds, "repeat": repeat} | machine()
    async with contextlib.AsyncExitStack() as stack:
        systems: dict[str, Aim] = {}
        if etcd:
            (folder / "etcd").mkdir()
            members = stack.enter_context(EtcdCluster(folder / "etcd", size=nodes))
            systems["etcd"] = partial(_at_etcd, members)
            found["etcd_version"] = members.version()
        for name, secure in (("moot", False), ("moot_tls", True))[: 1 + tls]:
            live = LiveCluster(folder / name, nodes, shards=shards, settings=UNLIMITED if secure else None, secure=secure)
            await stack.enter_async_context(live)
            await live.deploy(SPACE, example(SPACE))
            systems[name] = partial(_at_moot, live, await _proof(live) if secure else {})

        rows = []
        for workload in workloads:
            for job in WORKLOADS[workload].jobs(levels, documents, seconds):
                runs: dict[str, list[Run]] = defaultdict(list)
                for turn in range(repeat):
                    for name in sorted(systems, reverse=turn % 2 == 1):
                        say(f"{workload}, {job.in_flight} in flight, round {turn + 1}/{repeat}: {name}")
                        runs[name].append(generate(await systems[name](job)))
                rows.append({"workload": workload, "in_flight": job.in_flight, "documents": job.documents} | summarize(runs))
    return found | {"workloads": rows}


async def _proof(live: LiveCluster) -> dict[str, str]:
    """The token and the certificate for the load generator."""
    async with live.client() as client:
        await client.admin("AddAuthority", name=PRINCIPAL.partition("@")[2])
        made: Any = await client.admin("CreateToken", principal=PRINCIPAL, duration_ms=TOKEN_MS)
    return {"token": made.token, "ca": made.authority}


async def _at_moot(live: LiveCluster, proof: dict[str, Any], job: Job) -> Job:
    leader = await live.leader_of(SPACE, f"{KEY_PREFIX}0")
    return replace(job, addresses=[leader.address], pids=live.pids, **proof)


async def _at_etcd(cluster: EtcdCluster, job: Job) -> Job:
    return replace(job, addresses=[cluster.leader().address], pids=cluster.pids, mode="etcd")


def summarize(runs: dict[str, list[Run]]) -> dict[str, Any]:
    """Return the medians of each system. Moot is compared with etcd, and a secure cluster with the plain one."""
    summaries = {name: _medians(rounds) for name, rounds in runs.items()}
    for name, baseline in (("moot", "etcd"), ("moot_tls", "moot")):
        if name in runs and baseline in runs:
            pairs = list(zip(runs[name], runs[baseline], strict=True))
            summaries[name]["baseline"] = baseline
            summaries[name]["rate_ratio"] = round(median(run["per_s"] / other["per_s"] for run, other in pairs), 2)
            summaries[name]["cpu_ratio"] = round(median(_nodes_us(run) / _nodes_us(other) for run, other in pairs), 2)
    return summaries


def _medians(runs: list[Run]) -> dict[str, Any]:
    return {
        "acked_per_s": round(median(run["per_s"] for run in runs)),
        "runs_per_s": [round(run["per_s"]) for run in runs],
        "p50_ms": round(median(run["p50_ms"] for run in runs), 3),
        "p99_ms": round(median(run["p99_ms"] for run in runs), 3),
        "max_ms": round(max(run["max_ms"] for run in runs), 3),
        "nodes_cpu_us": round(median(map(_nodes_us, runs)), 1),
        "client_cpu_us": round(median(run["cpu_us_per_message"]["client"] for run in runs), 1),
    }


def _nodes_us(run: Run) -> float:
    used_us: dict[str, float] = run["cpu_us_per_message"]
    return sum(used for name, used in used_us.items() if name != "client")


def load(live: LiveCluster, in_flight: int, documents: int, seconds: float) -> Run:
    """Write through a session at the first node, for one run. Raises RunFailed."""
    return generate(Job(live.addresses, live.pids, "session", in_flight, documents, seconds))
