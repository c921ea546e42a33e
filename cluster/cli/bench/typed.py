"""`moot bench typed`: compares the typed gRPC service with the generic one. The benchmark is in chaos/bench/typed.py."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.bench.commands import InFolder, Seconds, run_benchmark
from cluster.cli.output import command, out, table


@command
def typed(
    seconds: Seconds = 1.5,
    repeat: Annotated[int, typer.Option("--repeat", help="Number of pairs of runs; medians are shown.", min=1)] = 3,
    watchers: Annotated[int, typer.Option("--watchers", help="Number of watchers of the large view.", min=1, max=100)] = 50,
    folder: InFolder = None,
) -> None:
    """Compare the typed gRPC service with the generic one.

    The benchmark measures a node's CPU time per unary write. It then measures the write latency of a small document while
    clients watch a changing view of 100 KB in another space. Those runs are four times as long as --seconds.

    Exit codes: 0 success. 1 a run failed.

    Example: moot bench typed --repeat 2
    """
    from chaos.bench.typed import bench_typed

    found = run_benchmark(bench_typed, folder, seconds=seconds, repeat=repeat, watchers=watchers)
    rows = [(f"CPU us/write, {each['in_flight']} in flight", each, "cpu_us") for each in found["writes"]]
    rows += [(f"write {rank} ms beside the watchers", found["neighbor"], f"{rank}_ms") for rank in ("p50", "p99")]
    rows.append(("updates/s to all watchers", found["neighbor"], "updates_per_s"))
    grid = table("measurement", ">generic", ">typed", ">ratio")
    for title, figures, name in rows:
        grid.add(title, *(f"{figures[column][name]:,.2f}" for column in ("generic", "typed", "ratio")))
    out.print(grid)
