"""Runs the comparison. Each round measures every system on fresh servers, and every second round reverses the order."""

from __future__ import annotations

import json
import math
import shutil
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

import psutil

from chaos.bench.editors.systems import HERE, STOCK, Running, start
from chaos.bench.h2load import ToolMissing
from chaos.bench.measuring import ProgressCallback, RunFailed, machine
from chaos.bench.peers.load import precise_cpu_s
from chaos.bench.peers.programs import Programs
from chaos.bench.peers.server import ServerFailed
from chaos.bench.peers.summary import spread, spread_text
from chaos.bench.rooms.generator import LEAD_IN_S, LoadGenerator, load_generator
from chaos.bench.rooms.summary import LAG_MS_MAX
from cluster.errors import ClusterError
from cluster.tools.projects.npm_package import NAME, write_package

COLUMNS: Final = {"p50_ms": 1, "p99_ms": 1, "server_cpu_us": 0, "backend_cpu_us": 0, "to_stock": 1}
"""The metrics, and the number of decimals shown for each."""
HEADS: Final = ("system", ">p50 ms", ">p99 ms", ">server CPU us/key", ">backend CPU us/key", f">CPU x {STOCK}")


@dataclass(frozen=True, slots=True)
class Workload:
    """The load of one run.

    rate: keystrokes per second in each room.
    seconds: the duration of the warm-up and of the measurement.
    """

    rooms: int
    members: int
    rate: int
    seconds: float


async def bench_editors(
    folder: Path, say: ProgressCallback, *, programs: Path, systems: Sequence[str], workload: Workload, rounds: int
) -> dict[str, Any]:
    """Run the benchmark in an empty directory. `programs` is the installation directory for npm packages."""
    if (node := shutil.which("node")) is None:
        raise ToolMissing("the editors need Node.js 20 or later, but `node` is not in PATH")
    if find_spec("pycrdt") is None:
        raise ToolMissing("the compactor needs pycrdt: pip install 'moot[yjs]'")
    installed = Programs(programs / "editors", say, HERE)
    program = _assemble(folder / "load", await installed.npm_packages())
    keys, runs = [f"r{number}" for number in range(workload.rooms)], []
    for number in range(1, rounds + 1):
        for name in systems[:: 1 if number % 2 else -1]:
            say(f"round {number}/{rounds}: {name}")
            try:
                with tempfile.TemporaryDirectory(dir=folder) as own:
                    async with start(name, Path(own), installed, keys) as system, load_generator(node, program) as load:
                        addresses = [address for address in system.addresses for _ in range(workload.members)]
                        await load.join(system.protocol, addresses, keys, workload.members)
                        runs.append({"system": name, "round": number, **await _measure(load, system, workload)})
            except (RunFailed, ServerFailed, ClusterError) as error:
                raise RunFailed(f"{name}, round {number}: {error}") from None
    versions = json.loads((HERE / "package.json").read_bytes())["dependencies"]
    return {"rounds": rounds, **asdict(workload), **machine(), "versions": versions, **summarize(runs)}


def _assemble(folder: Path, packages: Path) -> Path:
    """Put the load generator beside the installed packages and this build's client. Returns its main program."""
    write_package(folder / "node_modules" / NAME)
    for package in packages.iterdir():
        (folder / "node_modules" / package.name).symlink_to(package)
    for name in ("editors/load.mjs", "rooms/schedule.mjs"):
        (folder / name).parent.mkdir()
        shutil.copyfile(HERE.parent / name, folder / name)
    return folder / "editors/load.mjs"


async def _measure(load: LoadGenerator, system: Running, workload: Workload) -> dict[str, float]:
    rate, seconds = workload.rate * workload.rooms, workload.seconds
    await load.warm(rate, seconds)
    before_s = _family_cpu_s(system.backends)
    step = await load.measure(rate, seconds, system.servers)
    keystrokes = math.ceil(rate * min(LEAD_IN_S, seconds)) + math.ceil(rate * seconds)
    figures = {name: getattr(step, name) for name in ("p50_ms", "p99_ms", "lag_p99_ms", "overloaded")}
    backend_us = 1e6 * (_family_cpu_s(system.backends) - before_s) / keystrokes
    return {**figures, "server_cpu_us": step.cpu_us, "backend_cpu_us": backend_us}


def _family_cpu_s(pids: Sequence[int]) -> float:
    """Return the CPU time of processes and their children, which merge updates."""
    return precise_cpu_s([*pids, *(child.pid for pid in pids for child in psutil.Process(pid).children())])


def summarize(runs: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Return each system's medians and ranges, warnings, and the raw measurements. Ratios are taken within each round."""
    stock = {run["round"]: run["server_cpu_us"] for run in runs if run["system"] == STOCK}
    rows, warnings = [], []
    for name in dict.fromkeys(run["system"] for run in runs):
        own = [run for run in runs if run["system"] == name]
        ratios = ((run["server_cpu_us"] + run["backend_cpu_us"]) / stock[run["round"]] for run in own)
        figures = {column: spread(run[column] for run in own) for column in COLUMNS if column != "to_stock"}
        rows.append({"system": name, **figures, "to_stock": spread(ratios) if stock else None})
        if any(run["overloaded"] or run["lag_p99_ms"] > LAG_MS_MAX for run in own):
            warnings.append(f"{name}: the system or the load generator fell behind, so the machine may be too busy")
    return {"rows": rows, "warnings": warnings, "runs": runs}


def cells(summary: Mapping[str, Any]) -> Iterator[tuple[str, ...]]:
    """Yield the table rows for HEADS."""
    for row in summary["rows"]:
        yield row["system"], *(spread_text(row[name], decimals) if row[name] else "" for name, decimals in COLUMNS.items())
