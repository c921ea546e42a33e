"""Measures the write throughput, latency and CPU cost of a local cluster, optionally compared with etcd.

It runs three real nodes with fsync, 100-byte messages, and a client in a separate process. For the comparison, both clusters
run side by side and are loaded in turn, so that other load on the machine affects them equally. The results are medians of
several runs. The default is one Raft group and one document, to match etcd's single key.
"""

from __future__ import annotations

import contextlib
import statistics
from collections import defaultdict
from pathlib import Path
from typing import Any, Final

from chaos.bench import calls
from chaos.bench.etcd import EtcdCluster
from chaos.bench.load import KEY_PREFIX, PRINCIPAL, SPACE, Job
from chaos.bench.measuring import ProgressCallback, generate, machine
from chaos.live.processes import LiveCluster
from cluster.tools.local.examples import example

UNLIMITED: Final = {"principal_operations_per_second": 1 << 30}
"""The settings that lift a secure node's per-principal rate limit."""
UNARY_IN_FLIGHT_MAX: Final = 256

TOKEN_MS: Final = 86_400_000

JobCredentials = dict[str, str]
"""For a secure cluster, `token` and `ca` of a `Job`; empty for a plain one."""

Runs = dict[str, list[dict[str, Any]]]
"""All runs at one concurrency level, by mode.

session, unary: the reports of load.py.
session_tls, unary_tls: the same for a secure cluster.
etcd: the results of etcd.py.
calls, echo: h2load's unary calls to Moot and to a minimal `grpc.aio` server.
"""


def _row(in_flight: int, runs: Runs) -> dict[str, Any]:
    """Return the medians for each mode, and their ratios to etcd."""
    row: dict[str, Any] = {"in_flight": in_flight}
    for way in ("session", "unary"):
        if way in runs:
            row[way] = _summary(runs[way])
        if f"{way}_tls" in runs:
            row[f"{way}_tls"] = secure = _summary(runs[f"{way}_tls"])
            secure["cpu_ratio"] = round(secure["cpu_us_per_message_all"] / row[way]["cpu_us_per_message_all"], 2)
    if "etcd" in runs:
        cpu_us = statistics.median(1e6 * run["server_cpu_s"] / run["verified"] for run in runs["etcd"])
        row["etcd"] = {**_load_summary([run["load"] for run in runs["etcd"]]), "servers_cpu_us_per_message": round(cpu_us, 1)}
        row["ratio"] = _ratio(row, "session")
        row |= {way: _load_summary(runs[way]) for way in ("calls", "echo") if way in runs}
        for way in row.keys() & {"session", "unary", "calls", "echo"}:
            row[way]["ratio"] = _ratio(row, way)
    return row


def _ratio(row: dict[str, Any], way: str) -> Any:
    return round(row[way]["acked_per_s"] / row["etcd"]["acked_per_s"], 2)


def _median(runs: list[dict[str, Any]], name: str) -> float:
    return statistics.median(float(run[name]) for run in runs)


def _load_summary(loads: list[dict[str, Any]]) -> dict[str, Any]:
    """Summarize runs of h2load."""
    return {
        "acked_per_s": round(_median(loads, "per_s")),
        "p50_ms": round(_median(loads, "p50_ms"), 3),
        "p99_ms": round(_median(loads, "p99_ms"), 3),
        "runs_per_s": [round(load["per_s"]) for load in loads],
    }


def _summary(runs: list[dict[str, Any]]) -> dict[str, Any]:
    names = runs[0]["cpu_us_per_message"]
    cpu = {name: round(statistics.median(run["cpu_us_per_message"][name] for run in runs), 1) for name in names}
    return {
        "acked_per_s": round(_median(runs, "per_s")),
        "p50_ms": round(_median(runs, "p50_ms"), 3),
        "p99_ms": round(_median(runs, "p99_ms"), 3),
        "max_ms": round(max(run["max_ms"] for run in runs), 3),
        "runs_per_s": [round(run["per_s"]) for run in runs],
        "messages": sum(run["acknowledged"] for run in runs),
        "cpu_s": {name: round(sum(run["cpu_s"][name] for run in runs), 3) for name in names},
        "cpu_us_per_message": cpu,
        "cpu_us_per_message_all": round(sum(cpu.values()), 1),
    }


async def bench_send(
    folder: Path,
    say: ProgressCallback,
    *,
    nodes: int,
    shards: int,
    seconds: float,
    levels: tuple[int, ...],
    repeat: int,
    documents: int,
    unary: bool,
    etcd: bool,
    tls: bool,
) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Raises RunFailed, EtcdFailed or ToolMissing.

    tls: also measure a secure cluster, interleaved with the plain one.
    """

    async def measure(live: LiveCluster, proof: JobCredentials, in_flight: int, runs: Runs, turn: int) -> None:
        kind, suffix = (" to the secure cluster", "_tls") if proof else ("", "")
        for mode in ("session", "unary") if unary and in_flight <= UNARY_IN_FLIGHT_MAX else ("session",):
            say(f"run {turn + 1}/{repeat}: {mode}{kind}, {in_flight} in flight")
            runs[mode + suffix].append(load(live, mode, in_flight, documents, seconds, await _leader_first(live), proof))

    rows: list[tuple[int, Runs]] = [(in_flight, defaultdict(list)) for in_flight in levels]
    (folder / "etcd").mkdir()
    async with contextlib.AsyncExitStack() as stack:
        other = stack.enter_context(EtcdCluster(folder / "etcd")) if etcd else None
        echo = stack.enter_context(calls.echo_server()) if etcd and unary else None
        version = other.version() if other is not None else ""
        async with LiveCluster(folder / "moot", nodes, shards=shards) as live:
            await live.deploy("counter", example("counter"))
            clusters: list[tuple[LiveCluster, JobCredentials]] = [(live, {})]
            if tls:
                secure = await stack.enter_async_context(
                    LiveCluster(folder / "secure", nodes, shards=shards, settings=UNLIMITED, secure=True)
                )
                await secure.deploy("counter", example("counter"))
                clusters.append((secure, await _proof(secure)))
            for turn in range(repeat):
                for in_flight, runs in rows:
                    for cluster, proof in clusters if turn % 2 == 0 else reversed(clusters):
                        await measure(cluster, proof, in_flight, runs, turn)
                    if other is not None:
                        say(f"run {turn + 1}/{repeat}: etcd, {in_flight} in flight")
                        runs["etcd"].append(other.put(in_flight, seconds).to_dict())
                    if echo is not None and in_flight <= UNARY_IN_FLIGHT_MAX:
                        say(f"run {turn + 1}/{repeat}: single calls by h2load, {in_flight} in flight")
                        leader = await live.leader_of(SPACE, f"{KEY_PREFIX}0")
                        runs["calls"].append(calls.load_moot(leader.client_port, in_flight, seconds))
                        runs["echo"].append(calls.load_echo(echo, in_flight, seconds))
    found: dict[str, Any] = {
        "nodes": nodes,
        "shards": shards,
        "fsync": True,
        "payload_bytes": 100,
        "documents": documents,
        "seconds": seconds,
        "repeat": repeat,
        **machine(),
        "levels": [_row(*each) for each in rows],
    }
    if etcd:
        found["etcd_version"] = version
    return found


async def _proof(live: LiveCluster) -> JobCredentials:
    """The token and the certificate for the load generator."""
    async with live.client() as client:
        await client.admin("AddAuthority", name=PRINCIPAL.partition("@")[2])
        made: Any = await client.admin("CreateToken", principal=PRINCIPAL, duration_ms=TOKEN_MS)
    return {"token": made.token, "ca": made.authority}


async def _leader_first(live: LiveCluster) -> list[str]:
    """All addresses, with the leader of the first document's shard first, because etcd is loaded at its leader too."""
    leader = await live.leader_of(SPACE, f"{KEY_PREFIX}0")
    return sorted(live.addresses, key=lambda address: address != leader.address)


def load(
    live: LiveCluster,
    mode: str,
    in_flight: int,
    documents: int,
    seconds: float,
    addresses: list[str] | None = None,
    proof: JobCredentials | None = None,
) -> dict[str, Any]:
    """Run the load generator once. Raises RunFailed.

    addresses: the gateways. The load goes to the first.
    proof: the credentials for a secure cluster.
    """
    return generate(Job(addresses or live.addresses, live.pids, mode, in_flight, documents, seconds, **proof or {}))
