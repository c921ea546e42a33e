"""Measures how many messages a local cluster acknowledges per second, and their latency and CPU time. Can compare with etcd.

There are three real nodes with fsync. Messages have 100 bytes, and the client is a process of its own. For the comparison both
clusters run at the same time and are loaded in turn, so that other work on the machine affects both alike. The results are
medians of several runs. By default there is one Raft group and one document, as etcd has one key.
"""

from __future__ import annotations

import contextlib
import statistics
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from chaos.bench import calls
from chaos.bench.etcd import EtcdCluster
from chaos.bench.load import KEY_PREFIX, PRINCIPAL, SPACE, Job
from chaos.bench.measuring import Say, generate, machine
from chaos.live.processes import LiveCluster
from cluster.cli.local_commands import example

UNLIMITED: Final = {"principal_operations_per_second": 1 << 30}
"""Settings of a secure node that one client may load as much as it can."""
UNARY_IN_FLIGHT_MAX: Final = 256

TOKEN_MS: Final = 86_400_000

Proof = dict[str, str]
"""For a secure cluster, `token` and `ca` of a `Job`; empty for a plain one."""


@dataclass(slots=True)
class Level:
    """All runs with the same number of messages in flight. session, unary: reports of load.py. etcd: results of etcd.py.

    session_tls, unary_tls: the same at a secure cluster. calls, echo: h2load's single calls to Moot, and to the smallest server
    that `grpc.aio` can make.
    """

    in_flight: int
    session: list[dict[str, Any]] = field(default_factory=list)
    unary: list[dict[str, Any]] = field(default_factory=list)
    session_tls: list[dict[str, Any]] = field(default_factory=list)
    unary_tls: list[dict[str, Any]] = field(default_factory=list)
    etcd: list[dict[str, Any]] = field(default_factory=list)
    calls: list[dict[str, Any]] = field(default_factory=list)
    echo: list[dict[str, Any]] = field(default_factory=list)

    def to_dict(self) -> dict[str, Any]:
        """The medians for each way of sending, and their ratio to etcd."""
        row: dict[str, Any] = {"in_flight": self.in_flight}
        for name, runs, secure in (("session", self.session, self.session_tls), ("unary", self.unary, self.unary_tls)):
            if runs:
                row[name] = _summary(runs)
            if secure:
                row[f"{name}_tls"] = found = _summary(secure)
                found["cpu_ratio"] = round(found["cpu_us_per_message_all"] / row[name]["cpu_us_per_message_all"], 2)
        if self.etcd:
            row["etcd"] = {
                **_load_summary([run["load"] for run in self.etcd]),
                "servers_cpu_us_per_message": round(
                    statistics.median(1e6 * run["server_cpu_s"] / run["verified"] for run in self.etcd), 1
                ),
            }
            for name in ("session", "unary"):
                if name in row:
                    row[name]["ratio"] = round(row[name]["acked_per_s"] / row["etcd"]["acked_per_s"], 2)
            if "session" in row:
                row["ratio"] = row["session"]["ratio"]
        for name, runs in (("calls", self.calls), ("echo", self.echo)):
            if runs:
                row[name] = _load_summary(runs)
                row[name]["ratio"] = round(row[name]["acked_per_s"] / row["etcd"]["acked_per_s"], 2)
        return row


def _median(runs: list[dict[str, Any]], name: str) -> float:
    return statistics.median(float(run[name]) for run in runs)


def _load_summary(loads: list[dict[str, Any]]) -> dict[str, Any]:
    """Of runs of h2load."""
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
    say: Say,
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
    """Run the benchmark in an empty folder. Raises RunFailed, EtcdFailed or ToolMissing.

    tls: measure a secure cluster too, in turn with the plain one.
    """

    async def measure(live: LiveCluster, proof: Proof, row: Level, turn: int) -> None:
        kind = " to the secure cluster" if proof else ""
        runs = {"session": row.session_tls, "unary": row.unary_tls} if proof else {"session": row.session, "unary": row.unary}
        for mode, reports in runs.items():
            if mode == "session" or (unary and row.in_flight <= UNARY_IN_FLIGHT_MAX):
                say(f"run {turn + 1}/{repeat}: {mode}{kind}, {row.in_flight} in flight")
                reports.append(load(live, mode, row.in_flight, documents, seconds, await _leader_first(live), proof))

    rows = [Level(in_flight) for in_flight in levels]
    (folder / "etcd").mkdir()
    async with contextlib.AsyncExitStack() as stack:
        other = stack.enter_context(EtcdCluster(folder / "etcd")) if etcd else None
        echo = stack.enter_context(calls.EchoServer()) if etcd and unary else None
        version = other.version() if other is not None else ""
        async with LiveCluster(folder / "moot", nodes, shards=shards) as live:
            await live.deploy("counter", example("counter"))
            clusters: list[tuple[LiveCluster, Proof]] = [(live, {})]
            if tls:
                secure = await stack.enter_async_context(
                    LiveCluster(folder / "secure", nodes, shards=shards, settings=UNLIMITED, secure=True)
                )
                await secure.deploy("counter", example("counter"))
                clusters.append((secure, await _proof(secure)))
            for turn in range(repeat):
                for row in rows:
                    for cluster, proof in clusters if turn % 2 == 0 else reversed(clusters):
                        await measure(cluster, proof, row, turn)
                    if other is not None:
                        say(f"run {turn + 1}/{repeat}: etcd, {row.in_flight} in flight")
                        row.etcd.append(other.put(row.in_flight, seconds).to_dict())
                    if echo is not None and row.in_flight <= UNARY_IN_FLIGHT_MAX:
                        say(f"run {turn + 1}/{repeat}: single calls by h2load, {row.in_flight} in flight")
                        leader = await live.leader_of(SPACE, f"{KEY_PREFIX}0")
                        row.calls.append(calls.load_moot(leader.client_port, row.in_flight, seconds))
                        row.echo.append(calls.load_echo(echo.port, row.in_flight, seconds))
    found: dict[str, Any] = {
        "nodes": nodes,
        "shards": shards,
        "fsync": True,
        "payload_bytes": 100,
        "documents": documents,
        "seconds": seconds,
        "repeat": repeat,
        **machine(),
        "levels": [row.to_dict() for row in rows],
    }
    if etcd:
        found["etcd_version"] = version
    return found


async def _proof(live: LiveCluster) -> Proof:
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
    proof: Proof | None = None,
) -> dict[str, Any]:
    """Run the load generator once. addresses: of gateways; the load goes to the first. proof: for a secure cluster.

    Raises RunFailed.
    """
    pids = {node.node_id: node.pid for node in live.nodes}
    return generate(Job(addresses or live.addresses, pids, mode, in_flight, documents, seconds, **proof or {}))
