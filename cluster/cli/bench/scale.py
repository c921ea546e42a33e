"""`moot bench scale`: measures how a node's work grows with the cluster. The benchmark is in chaos/bench/scale/."""

from __future__ import annotations

from typing import Annotated, Final

import typer

from cluster.cli.bench.commands import InFolder, Seconds, positive_numbers, run_benchmark
from cluster.cli.output import command, out, table
from cluster.foundation.command_errors import WrongUsage

SIZE_MIN = 3
SIZE_MAX = 200

COUNTS: Final = {
    "shards": "shards",
    "connections": "connections per node",
    "idle_messages": "idle: messages/s per node",
    "idle_bytes": "idle: bytes/s per node",
    "write_messages": "write: messages in all",
    "write_bytes": "write: bytes in all",
    "read_messages": "read: messages in all",
    "read_bytes": "read: bytes in all",
    "change_messages": "metadata change: messages per node",
    "change_bytes": "metadata change: bytes per node",
    "join_messages": "join: messages per node",
    "join_bytes": "join: bytes per node",
    "join_moves": "join: moves until balance",
    "growth_moves": "growth from 7 nodes: moves",
    "metadata_bytes": "shard 0: bytes of metadata",
    "join_system_entries": "shard 0: entries per join",
    "idle_system_messages": "its leader: idle messages/s",
    "change_system_bytes": "its leader: bytes per change",
    "quorum_loss_percent": "3 failures: % that lose a quorum",
}
USAGE: Final = {
    "connections": "connections",
    "frames": "messages/s, without gossip",
    "bytes": "bytes/s, without gossip",
    "cpu_percent": "CPU, % of a core",
    "memory_mib": "memory, MiB",
}


@command
def scale(
    sizes: Annotated[str, typer.Option("--sizes", help="Numbers of simulated nodes, comma-separated.")] = "3,9,25,50",
    shards_per_node: Annotated[int, typer.Option("--shards-per-node", help="Number of shards per node.", min=1, max=20)] = 2,
    live: Annotated[
        int | None, typer.Option("--live", help="Measure this many real processes instead.", min=SIZE_MIN, max=SIZE_MAX)
    ] = None,
    seconds: Seconds = 20.0,
    folder: InFolder = None,
) -> None:
    """Measure how the work of a node grows with the size of the cluster.

    The nodes run in virtual time, so the counts do not depend on this machine. They cover the messages between nodes, the
    replica moves until balance, and the share of three-node failures that cost any shard its majority.

    With --live, real processes are measured for --seconds while idle. Each needs about 80 MiB of memory.

    Exit codes: 0 success. 1 a run failed. 2 invalid usage.

    Example: moot bench scale --sizes 3,9
    """
    wanted = positive_numbers("--sizes", sizes)
    if not all(SIZE_MIN <= size <= SIZE_MAX for size in wanted):
        raise WrongUsage(f"--sizes must be between {SIZE_MIN} and {SIZE_MAX}, not {sizes}")
    if live is None:
        from chaos.bench.scale.counts import bench_scale

        clusters = run_benchmark(bench_scale, folder, sizes=wanted, shards_per_node=shards_per_node)["clusters"]
        grid = table("nodes", *[f">{size}" for size in wanted])
        for key, label in COUNTS.items():
            grid.add(label, *[_number(each[key]) for each in clusters])
    else:
        from chaos.bench.scale.live import bench_scale_live

        found = run_benchmark(bench_scale_live, folder, nodes=live, shards_per_node=shards_per_node, seconds=seconds)
        grid = table(f"per idle node, of {live}", ">mean", ">highest")
        for key, label in USAGE.items():
            grid.add(label, _number(found[key]["mean"]), _number(found[key]["max"]))
    out.print(grid)


def _number(value: float) -> str:
    return f"{value:g}" if value < 100 else f"{value:,.0f}"
