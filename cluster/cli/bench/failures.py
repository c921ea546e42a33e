"""`moot bench failures`: looks for leaks after failures. The benchmark is in chaos/bench/failures.py."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.bench.commands import InFolder, Nodes, run_benchmark
from cluster.cli.output import command, out, say, table
from cluster.foundation.command_errors import Exit


@command
def failures(
    count: Annotated[int, typer.Option("--failures", help="Number of failed requests and resets.", min=100)] = 200_000,
    nodes: Nodes = 3,
    folder: InFolder = None,
) -> Exit:
    """Check that failed requests and reset connections leave memory flat.

    Clients cause them on every port of a secure cluster with one router. After the first half, no process may grow by more than
    3%, and none may ever pause for a full garbage collection. A short run can fail because its warm-up is incomplete.

    Exit codes: 0 memory is flat. 1 a check or a node failed. 2 invalid usage.

    Example: moot bench failures --nodes 1
    """
    from chaos.bench.failures import WARM_UP_ROUNDS, bench_failures

    found = run_benchmark(bench_failures, folder, failures=count, nodes=nodes)
    grid = table("server", ">MiB after warm-up", ">MiB at the end", ">full collections")
    for row in found["servers"]:
        grid.add(row["server"], *map(str, (row["mib"][WARM_UP_ROUNDS - 1], row["mib"][-1], row["full_collections"])))
    out.print(grid)
    say(f"{count:,} failures, of which {found['transient_errors']:,} ended in a transient error instead", "dim")
    for problem in found["problems"]:
        say(problem, "red")
    return Exit.NO if found["problems"] else Exit.DONE
