"""`moot bench search`: measures searches by word. The benchmark is in chaos/bench/search.py."""

from __future__ import annotations

from typing import Annotated, Final

import typer

from cluster.cli.bench.commands import InFolder, measured
from cluster.cli.output import command, out, table

FIGURES: Final = {
    "p50_ms": "two words, median (ms)",
    "p99_ms": "two words, p99 (ms)",
    "letter_ms": "one-letter prefix, median (ms)",
    "common_ms": "most common words, median (ms)",
    "first_ms": "first search (ms)",
    "failover_ms": "first search after a failover (ms)",
    "edit_cpu_ms": "CPU time per edit, all nodes (ms)",
    "longest_turn_ms": "longest turn (ms)",
    "index_mib": "index, all nodes (MiB)",
    "node_mib": "largest node (MiB)",
    "load_average": "load average",
}


@command
def search(
    documents: Annotated[int, typer.Option("--documents", help="Number of notes of 300 distinct words.", min=10)] = 10_000,
    shards: Annotated[int, typer.Option("--shards", help="Number of shards.", min=1, max=256)] = 8,
    searches: Annotated[int, typer.Option("--searches", help="Number of searches, and of edits.", min=1, max=1000)] = 200,
    folder: InFolder = None,
) -> None:
    """Measure searches by word on three nodes, and verify their results.

    Exit codes: 0 success. 1 a result was wrong, a node used more memory than the sizing guide allows, or the run failed.

    Example: moot bench search --documents 1000
    """
    from chaos.bench.search import bench_search

    found = measured(bench_search, folder, documents=documents, shards=shards, searches=searches)
    shown = table("figure", ">value")
    for name, label in FIGURES.items():
        shown.add(label, f"{found[name]:,.1f}")
    out.print(shown)
