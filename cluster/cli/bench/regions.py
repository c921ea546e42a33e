"""`moot bench regions`: measures a cluster that is spread over regions. The benchmark is in chaos/bench/regions/."""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Any, Final

import typer

from cluster.cli.bench.commands import InFolder, Seconds, run_benchmark
from cluster.cli.chaos.topology import Bandwidth, Regions, parse_topology
from cluster.cli.output import command, out, table
from cluster.foundation.command_errors import WrongUsage

SYSTEMS: Final = ("moot", "etcd")


@command
def regions(
    regions: Regions = "30,70,140",
    bandwidth: Bandwidth = None,
    parts: Annotated[
        str, typer.Option("--parts", help="Measurements to run, comma-separated.")
    ] = "latency,move,leaders,files,failover",
    against: Annotated[str, typer.Option("--against", help="System to compare latency and failover with: etcd.")] = "",
    rate: Annotated[int, typer.Option("--rate", help="Operations per second in `latency`.", min=1, max=10_000)] = 100,
    seconds: Seconds = 3.0,
    repeat: Annotated[int, typer.Option("--repeat", help="Number of latency measurements, and of failovers.", min=1)] = 3,
    move_mib: Annotated[
        int, typer.Option("--move-mib", help="Size of the documents in the moved replica, in MiB.", min=1, max=1024)
    ] = 128,
    folder: InFolder = None,
) -> None:
    """Measure a cluster whose nodes are in different regions.

    The nodes run on this machine, and reach each other through a relay that adds the delays. The parts are:

    `latency`: writes and linearizable reads at a fixed rate. `move`: the rate of a replica's move, compared with a plain TCP
    stream. `leaders`: the time until clients in one region get within 1.2 times the best possible latency, and again after they
    move. `files`: the upload and download of 8 MiB. `failover`: the gap in writes after the leader is killed.

    Exit codes: 0 success. 1 a run failed. 2 invalid usage, or a program is missing.

    Example: moot bench regions --regions 70 --parts latency --against etcd
    """
    wanted = list(dict.fromkeys(parts.split(",")))
    if not set(wanted) <= set(_SHOW):
        raise WrongUsage(f"--parts must be among {', '.join(_SHOW)}, not {parts!r}")
    if against not in ("", "etcd"):
        raise WrongUsage(f"--against must be etcd, not {against!r}")
    topology = parse_topology(regions, bandwidth)
    from chaos.bench.regions.clusters import Plan
    from chaos.bench.regions.run import bench_regions

    plan = Plan(topology, seconds=seconds, repeat=repeat, rate=rate, move_bytes=move_mib << 20, etcd=against == "etcd")
    for name, found in run_benchmark(bench_regions, folder, parts=wanted, plan=plan)["parts"].items():
        _SHOW[name](found)
        out.print()


def _show_latency(found: dict[str, Any]) -> None:
    grid = table("latency", "system", ">limit ms", ">p50 ms", ">p99 ms", ">x etcd")
    for operation in ("write", "read"):
        for name in [name for name in SYSTEMS if name in found[operation]]:
            row = found[operation][name]
            times = (f"{ms:.1f}" for ms in (found["limit_ms"], row["p50_ms"], row["p99_ms"]))
            grid.add(operation, name, *times, _ratio(found[operation], name))
    out.print(grid)


def _show_move(found: dict[str, Any]) -> None:
    heads = {
        "round_trip_ms": "round trip ms",
        "documents_mib": "documents MiB",
        "carried_mib": "sent MiB",
        "move_mib_per_s": "move MiB/s",
        "stream_mib_per_s": "TCP MiB/s",
        "ratio": "x TCP",
        "relay_cpu_percent": "relay CPU %",
    }
    grid = table(*(f">{head}" for head in heads.values()))
    grid.add(*(f"{found[key]:g}" for key in heads))
    out.print(grid)


def _show_leaders(found: dict[str, Any]) -> None:
    grid = table("clients at", ">limit ms", ">best ms", ">first ms", ">last ms", ">within 1.2 x best after s")
    for stay in found["stays"]:
        times = (f"{ms:.0f}" for ms in (stay["limit_ms"], stay["best_ms"], stay["samples_ms"][0], stay["samples_ms"][-1]))
        reached = "not reached" if stay["seconds"] is None else f"{stay['seconds']:.0f}"
        grid.add(stay["gateway"], *times, reached)
    out.print(grid)


def _show_files(found: dict[str, Any]) -> None:
    grid = table("file through", ">upload ms", ">round trips", ">download ms", ">round trips")
    for gateway, row in found["gateways"].items():
        cells = []
        for ms in (row["upload_ms"], row["download_ms"]):
            cells += [f"{ms:,}", f"{ms / found['round_trip_ms']:.1f}"]
        grid.add(f"{gateway} node", *cells)
    out.print(grid)


def _show_failover(found: dict[str, Any]) -> None:
    grid = table("failover", ">min ms", ">p50 ms", ">max ms", ">x etcd")
    for name in [name for name in SYSTEMS if name in found]:
        grid.add(name, *(f"{found[name][key]:,.0f}" for key in ("min_ms", "p50_ms", "max_ms")), _ratio(found, name))
    out.print(grid)


def _ratio(found: dict[str, Any], system: str) -> str:
    if system != "moot" or "etcd" not in found:
        return ""
    return f"{found['ratio_p50']:.2f}"


_SHOW: Final[dict[str, Callable[[dict[str, Any]], None]]] = {
    "latency": _show_latency,
    "move": _show_move,
    "leaders": _show_leaders,
    "files": _show_files,
    "failover": _show_failover,
}
