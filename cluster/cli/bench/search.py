"""`moot bench search`: measures searches by word. The benchmark is in chaos/bench/search."""

from __future__ import annotations

from typing import Annotated, Final

import typer

from cluster.cli.bench.commands import InFolder, run_benchmark
from cluster.cli.output import command, out, table
from cluster.foundation.command_errors import WrongUsage

SIZES: Final = (10_000, 100_000)


@command
def search(
    documents: Annotated[
        list[int] | None,
        typer.Option("--documents", help="Number of notes. Can be repeated. Default: 10,000 and 100,000.", min=10),
    ] = None,
    nodes: Annotated[int, typer.Option("--nodes", help="Number of nodes: 3, or 1 to run without failovers.")] = 3,
    shards: Annotated[int, typer.Option("--shards", help="Number of shards.", min=1, max=256)] = 8,
    searches: Annotated[int, typer.Option("--searches", help="Number of searches, and of writes.", min=1, max=1000)] = 200,
    rounds: Annotated[int, typer.Option("--rounds", help="Number of samples of each first query.", min=1, max=20)] = 3,
    folder: InFolder = None,
) -> None:
    """Measure first and warm queries, and compare them with SQLite FTS5.

    Each note has 300 distinct words. Latencies are medians, and every result must equal SQLite's.

    Exit codes: 0 success. 1 a result was wrong, a node used more memory than the sizing guide allows, or the run failed.
    2 invalid usage.

    Example: moot bench search --documents 1000
    """
    from chaos.bench.search.report import LABELS
    from chaos.bench.search.runs import Plan, bench_search

    if nodes not in (1, 3):
        raise WrongUsage(f"--nodes must be 1 or 3, not {nodes}", state="nothing was measured")

    found = run_benchmark(bench_search, folder, sizes=documents or SIZES, plan=Plan(nodes, shards, searches, rounds))
    for run in found["runs"]:
        grid = table(f"{run['documents']:,} notes", ">Moot", ">SQLite")
        for name in filter(run["moot"].__contains__, LABELS):
            sqlite = f"{run['sqlite'][name]:,.2f}" if name in run["sqlite"] else ""
            grid.add(LABELS[name], f"{run['moot'][name]:,.2f}", sqlite)
        out.print(grid)
