"""`moot bench peers`: compares Moot with alternative systems. The benchmark is in chaos/bench/peers/."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from cluster.cli.bench.commands import InFolder, run_benchmark
from cluster.cli.output import AsJson, command, out, say, table
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.foundation.humanize import counted


@command
def peers(
    ways: Annotated[str, typer.Option("--ways", help="Systems and transports to measure, comma-separated. Default: all.")] = "",
    levels: Annotated[
        str,
        typer.Option(
            "--levels", help="Concurrency levels, comma-separated. clicks means one request at a time with a 40 ms pause."
        ),
    ] = "1,clicks,64,256",
    rounds: Annotated[int, typer.Option("--rounds", help="Number of rounds; each measures every system once.", min=1)] = 10,
    seconds: Annotated[float, typer.Option("--seconds", help="Duration of each measurement, in seconds.", min=0.2)] = 1.5,
    programs: Annotated[
        Path | None,
        typer.Option(
            "--programs",
            help="Installation directory for the other systems. Default: moot/peers in your cache directory.",
            file_okay=False,
        ),
    ] = None,
    folder: InFolder = None,
    as_json: AsJson = False,
    as_markdown: Annotated[bool, typer.Option("--markdown", help="Print a short Markdown table.")] = False,
) -> Exit:
    """Compare Moot with workerd (Durable Objects), Restate, etcd, Redis and NATS on this machine.

    The `add` workload increments one counter, and each response must be the next value. The `order` workload decrements a stock
    and shows the order on a customer's page, on systems whose objects support that. While one system is measured, the others
    are idle.

    Missing programs (about 500 MB) are installed into a directory with npm, micromamba and apt-get. If that fails, the table
    shows why. Moot and etcd are also called through the same gRPC client, which is the bottleneck for both at high concurrency.

    Exit codes: 0 success. 1 nothing was measured, a system failed, or its counter skipped or repeated a value. 2 invalid usage.

    Example: moot bench peers --ways moot3-grpc,etcd --levels 1 --rounds 3
    """
    from chaos.bench.peers.load import Level
    from chaos.bench.peers.programs import default_folder
    from chaos.bench.peers.rounds import WAYS, bench_peers
    from chaos.bench.peers.summary import HEADS, cells, markdown, sentences

    wanted = tuple(dict.fromkeys(ways.split(","))) if ways else WAYS
    if unknown := [variant for variant in wanted if variant not in WAYS]:
        raise WrongUsage(f"--ways must be among {', '.join(WAYS)}, not {unknown[0]!r}", state="nothing was started")
    try:
        parsed = [Level.parse(each) for each in dict.fromkeys(levels.split(","))]
    except ValueError as error:
        raise WrongUsage(f"--levels: {error}", state="nothing was started") from None
    installed = (programs or default_folder()).absolute()
    found = run_benchmark(bench_peers, folder, programs=installed, ways=wanted, levels=parsed, rounds=rounds, seconds=seconds)
    if as_markdown:
        out.lines(markdown(found))
    elif not as_json:
        grid = table(*HEADS)
        for row in cells(found):
            grid.add(*row)
        out.print(grid)
        for each in sentences(found):
            say(each)
        versions = ", ".join(dict.fromkeys(system["version"] for system in found["systems"].values()))
        say(
            f"\n{versions}; medians and ranges of {counted(rounds, 'round')} of {seconds:g} s, "
            f"{counted(found['cores'], 'core')} {found['machine']}",
            "dim",
        )
    return Exit.NO if found["failed"] or not found["rows"] else Exit.DONE
