"""Measures the cells of `moot bench features` on three nodes and three members of etcd, and compares them."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from itertools import chain, product
from pathlib import Path
from typing import Any, Final

import grpc

from chaos.bench.etcd import EtcdCluster
from chaos.bench.features.inputs import SIZES, Size
from chaos.bench.features.interfaces import TIMEOUT_S, AsyncClient, BlockingClient, Interface, Ran, Step
from chaos.bench.features.programs import Cli, JavaScript
from chaos.bench.features.protocols import Etcd, Http, TypedGrpc
from chaos.bench.features.stage import Stage
from chaos.bench.features.trials import FEATURES, Feature
from chaos.bench.load import SETTLE_S, SPACE
from chaos.bench.measuring import ProgressCallback, RunFailed, exact_cpu_s, machine
from chaos.live.processes import LiveCluster
from cluster.errors import ClusterError
from cluster.tools.local.examples import example

PEER: Final = "etcd"
INTERFACES: Final[dict[str, type[Interface]]] = {
    "async": AsyncClient,
    "blocking": BlockingClient,
    "javascript": JavaScript,
    "typed": TypedGrpc,
    "http": Http,
    "cli": Cli,
    PEER: Etcd,
}
IDLE_S: Final = 1.0
GAPS: Final = 10
GAPS_PER_INTERFACE: Final = 2
"""Otherwise one cause, such as the start of the CLI, fills the list."""

Cell = dict[str, Any]
"""A feature, size, language and interface. If the interface offers the feature, it also has figures and ratios."""


@dataclass(frozen=True, slots=True)
class Servers:
    """The processes of Moot or etcd, and the interface that prepares and checks their trials.

    idle_share: the CPU seconds per second that they use without clients.
    """

    pids: Collection[int]
    reference: Interface
    idle_share: float

    @classmethod
    async def calibrate(cls, pids: Collection[int], reference: Interface) -> Servers:
        """Measure the idle processes."""
        before_s = exact_cpu_s(*pids)
        began_s = time.monotonic()
        await asyncio.sleep(IDLE_S)
        return cls(pids, reference, (exact_cpu_s(*pids) - before_s) / (time.monotonic() - began_s))

    def busy_s(self) -> float:
        """A clock of the CPU time beyond that of idling."""
        return exact_cpu_s(*self.pids) - self.idle_share * time.monotonic()


async def bench_features(
    folder: Path,
    say: ProgressCallback,
    *,
    features: Sequence[str],
    interfaces: Sequence[str],
    languages: Sequence[str],
    sizes: Sequence[str],
) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Raises RunFailed, ToolMissing, or WrongUsage without a compiler."""
    cells = list(_cells(features, sizes, languages, interfaces))
    async with AsyncExitStack() as exits:

        async def open_interface(name: str, address: str) -> Any:
            interface = INTERFACES[name](address, folder)
            await interface.open(exits)
            return interface

        opened: dict[str, Interface] = {}
        if any(cell["interface"] == PEER for cell in cells):
            members = exits.enter_context(EtcdCluster(folder))
            opened[PEER] = await open_interface(PEER, members.leader().address)
            peer = await Servers.calibrate(members.pids.values(), opened[PEER])
        live = await exits.enter_async_context(LiveCluster(folder / "moot", 3, shards=1))
        await live.deploy(SPACE, example(SPACE))  # any space leads to the one shard
        leader = await live.leader_of(SPACE, "any")
        reference = await open_interface("async", leader.address)
        nodes = await Servers.calibrate(live.pids.values(), reference)
        opened |= {name: await open_interface(name, leader.address) for name in interfaces if name != PEER}
        stages = {language: Stage(folder, language, live, reference.client) for language in languages}

        for cell in cells:
            feature = FEATURES[cell["feature"]]
            if INTERFACES[cell["interface"]].offers(feature.verb):
                name = " ".join(filter(None, cell.values()))
                say(name)
                servers = peer if cell["interface"] == PEER else nodes
                stage = stages[cell["language"] or languages[0]]
                try:
                    cell |= await _measure(feature, SIZES[cell["size"]], stage, opened[cell["interface"]], servers)
                except (RunFailed, ClusterError, grpc.RpcError, TimeoutError) as error:
                    raise RunFailed(f"{name}: {str(error) or 'timed out'}") from error
    compare(cells)
    return {"cells": cells, "gaps": worst_gaps(cells), **machine()}


def _cells(
    features: Sequence[str], sizes: Sequence[str], languages: Sequence[str], interfaces: Sequence[str]
) -> Iterator[Cell]:
    for feature, size in product(features, sizes):
        if FEATURES[feature].has_peer and PEER in interfaces:
            yield {"feature": feature, "size": size, "language": "", "interface": PEER}
        for language, interface in product(languages, interfaces):
            if interface != PEER and FEATURES[feature].only in ("", interface):
                yield {"feature": feature, "size": size, "language": language, "interface": interface}


async def run_checked(interface: Interface, steps: Sequence[Step]) -> Ran:
    """Run steps. Raises RunFailed if a result is not the expected one."""
    async with asyncio.timeout(TIMEOUT_S):
        ran = await interface.run(steps)
    for step, result in zip(steps, ran.results, strict=True):
        if result != step.expected:
            raise RunFailed(f"{step.verb} returned {result!r:.200} instead of {step.expected!r:.200}")
    return ran


async def _measure(feature: Feature, size: Size, stage: Stage, interface: Interface, servers: Servers) -> dict[str, float]:
    """Return the milliseconds per item. The first of several operations only warms up."""
    count = 1 if interface.starts_processes else 1 + min(size.operations, feature.operations_max)
    trial = await feature.plan(stage, size, count)
    measured = trial.operations[1:] or trial.operations
    warm_up = trial.operations[: -len(measured)]
    await run_checked(servers.reference, trial.before)
    await run_checked(interface, list(chain(trial.opening, *warm_up)))
    await asyncio.sleep(SETTLE_S)

    before_s = servers.busy_s()
    ran = await run_checked(interface, list(chain(*measured)))
    await asyncio.sleep(SETTLE_S)
    servers_s = max(0.0, servers.busy_s() - before_s)

    await interface.close_streams()
    await run_checked(servers.reference, trial.after)
    totals_s = {"ms": ran.wall_s, "nodes_cpu_ms": servers_s, "client_cpu_ms": ran.cpu_s}
    return {name: round(1000 * total_s / len(measured) / trial.items, 3) for name, total_s in totals_s.items()}


def compare(cells: Sequence[Cell]) -> None:
    """Give each measured cell its ratios to the peer of its row, or else to the row's fastest cell."""
    measured = [cell for cell in cells if "ms" in cell]
    for cell in measured:
        row = [other for other in measured if (other["feature"], other["size"]) == (cell["feature"], cell["size"])]
        baseline = min(row, key=lambda other: (other["interface"] != PEER, other["ms"]))
        cell["baseline"] = f"{baseline['language']} {baseline['interface']}".strip()
        cell["ratio"] = round(cell["ms"] / baseline["ms"], 2)
        cell["cpu_ratio"] = round(_cpu_ms(cell) / _cpu_ms(baseline), 2)


def _cpu_ms(cell: Cell) -> Any:
    return cell["nodes_cpu_ms"] + cell["client_cpu_ms"]


def worst_gaps(cells: Sequence[Cell]) -> list[Cell]:
    """Return the cells with the highest ratios of time, with each feature once per interface."""
    gaps: dict[tuple[str, str], Cell] = {}
    for cell in sorted((cell for cell in cells if cell.get("ratio", 0) > 1), key=lambda cell: -cell["ratio"]):
        if Counter(interface for _, interface in gaps)[cell["interface"]] < GAPS_PER_INTERFACE:
            gaps.setdefault((cell["feature"], cell["interface"]), cell)
    return list(gaps.values())[:GAPS]
