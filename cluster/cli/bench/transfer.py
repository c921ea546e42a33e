"""`moot bench transfer`: measures exports and imports. The benchmark is in chaos/bench/transfer.py."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.bench.commands import InFolder, Nodes, run_benchmark
from cluster.cli.output import command, out, say, table
from cluster.foundation.humanize import counted


@command
def transfer(
    documents: Annotated[int, typer.Option("--documents", help="Number of documents of 1 KB.", min=10)] = 100_000,
    nodes: Nodes = 3,
    folder: InFolder = None,
) -> None:
    """Measure the export of a space from one cluster and its import into another.

    The benchmark loads generated rows, moves the documents, and compares both clusters with the rows. It first does the same
    with a tenth of the documents, to compare peak memory. Rates include the start of each command.

    Exit codes: 0 success. 1 a command failed, or the documents differ.

    Example: moot bench transfer --documents 5000
    """
    from chaos.bench.transfer import bench_transfer

    found = run_benchmark(bench_transfer, folder, documents=documents, nodes=nodes)
    grid = table(">documents", "step", ">documents/s", ">CPU us/document", ">command peak MiB", ">node peak MiB")
    for row in found["steps"]:
        rates = (f"{row[name]:,}" for name in ("per_second", "cpu_us", "command_mib", "node_mib"))
        grid.add(f"{row['documents']:,}", row["step"], *rates)
    out.print(grid)
    say(f"all documents compare equal; two clusters of {counted(nodes, 'node')}, {counted(found['cores'], 'core')}", "dim")
