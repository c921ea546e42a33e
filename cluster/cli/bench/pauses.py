"""`moot bench pauses`: measures the longest turn and the tail latency. The benchmark is in chaos/bench/pauses/."""

from __future__ import annotations

from typing import Annotated, Any, Final

import typer

from cluster.cli.bench.commands import InFolder, Seconds, positive_numbers, run_benchmark
from cluster.cli.output import command, out, say, table
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.humanize import counted

SIZES: Final = {"documents": (10_000, 100_000), "etcd": (10_000, 100_000), "rows": (10_000, 100_000), "rooms": (250, 2500)}
COLUMNS: Final = {
    "longest_turn_ms": ">longest turn, CPU ms",
    "p50_ms": ">p50 ms",
    "p99_ms": ">p99 ms",
    "p999_ms": ">p99.9 ms",
    "max_ms": ">max ms",
}


@command
def pauses(
    workloads: Annotated[str, typer.Option("--workloads", help="Workloads to run, comma-separated.")] = ",".join(SIZES),
    sizes: Annotated[
        str, typer.Option("--sizes", help="Sizes, comma-separated. Default: 10000,100000, and 250,2500 for rooms.")
    ] = "",
    seconds: Seconds = 30.0,
    rate: Annotated[int, typer.Option("--rate", help="Writes per second.", min=1)] = 200,
    nodes: Annotated[int, typer.Option("--nodes", help="Number of nodes, and of etcd members.", min=1, max=5)] = 1,
    folder: InFolder = None,
) -> None:
    """Measure a node's longest turn and the p99.9 latency under steady writes.

    `documents` writes to many small documents, and `etcd` to as many keys of etcd. `rows` edits one large table, and also
    reports the time to load it. `rooms` runs rooms of two WebSockets, and needs Node.js. With --json, the ten longest turns
    are listed with their stacks.

    Exit codes: 0 success. 1 a server or a write failed. 2 invalid usage, or a program is missing.

    Example: moot bench pauses --workloads documents,etcd --sizes 100000 --seconds 300
    """
    from chaos.bench.pauses.runs import Plan, bench_pauses

    runs = []
    for name in workloads.split(","):
        if name not in SIZES:
            raise WrongUsage(f"--workloads: {name!r} is not one of {', '.join(SIZES)}", state="nothing was started")
        chosen: tuple[int, ...] = SIZES[name]
        if sizes:
            chosen = positive_numbers("--sizes", sizes)
        runs += [(name, size) for size in chosen]
    _show(run_benchmark(bench_pauses, folder, runs=runs, plan=Plan(nodes, rate, seconds)))


def _show(found: dict[str, Any]) -> None:
    grid = table("workload", ">size", *COLUMNS.values())
    for run in found["runs"]:
        grid.add(run["workload"], f"{run['size']:,}", *(f"{run[name]:,.1f}" if name in run else "" for name in COLUMNS))
    out.print(grid)
    say("")

    for run in found["runs"]:
        if "restart_s" in run:
            say(
                f"Loading {counted(run['size'], 'row')}: a restart took {run['restart_s']:.1f} s, "
                f"and its longest turn {run['loading_turn_ms']:,.0f} ms of CPU time."
            )

    say(
        f"{counted(found['nodes'], 'node')}, {found['rate']:,} writes/s for {found['seconds']:g} s, "
        f"{counted(found['cores'], 'core')} {found['machine']}",
        "dim",
    )
