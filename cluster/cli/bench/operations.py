"""`moot bench operations`: measures routine operations on a large shard. The benchmark is in chaos/bench/pauses/."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.bench.commands import InFolder, run_benchmark
from cluster.cli.output import command, out, say, table
from cluster.foundation.humanize import counted


@command
def operations(
    documents: Annotated[int, typer.Option("--documents", help="Number of documents in the shard.", min=1)] = 100_000,
    folder: InFolder = None,
) -> None:
    """Measure the duration and the longest turn of a failover, a deployment and a split.

    Three nodes hold one shard, in which each document has an alarm and an ask. With --json, the ten longest turns of each step
    are listed with their stacks.

    Exit codes: 0 success. 1 a node or an operation failed. 2 invalid usage.

    Example: moot bench operations --documents 10000
    """
    from chaos.bench.pauses.operations import bench_operations

    found = run_benchmark(bench_operations, folder, documents=documents)
    grid = table("step", ">seconds", ">longest turn, CPU ms")
    for step in found["steps"]:
        grid.add(step["step"], f"{step['seconds']:,.1f}", f"{step['longest_turn_ms']:,.1f}")
    out.print(grid)
    say("")
    say(f"{counted(documents, 'document')}, {counted(found['cores'], 'core')} {found['machine']}", "dim")
