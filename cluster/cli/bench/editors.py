"""`moot bench editors`: compares Moot with the y-websocket server. The benchmark is in chaos/bench/editors/."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import typer

from cluster.cli.bench.commands import InFolder, Seconds, run_benchmark
from cluster.cli.output import command, out, say, table
from cluster.foundation.command_errors import WrongUsage

DEFAULT_SYSTEMS: Final = "y-websocket,provider1,provider3,endpoint1"


@command
def editors(
    systems: Annotated[str, typer.Option("--systems", help="Systems to measure, comma-separated.")] = DEFAULT_SYSTEMS,
    rounds: Annotated[int, typer.Option("--rounds", help="Number of rounds; each measures every system once.", min=1)] = 3,
    seconds: Seconds = 10.0,
    rooms: Annotated[int, typer.Option("--rooms", help="Number of rooms.", min=1)] = 50,
    members: Annotated[int, typer.Option("--members", help="Number of editors per room.", min=2, max=64)] = 2,
    rate: Annotated[int, typer.Option("--rate", help="Keystrokes per second in each room.", min=1)] = 5,
    programs: Annotated[
        Path | None,
        typer.Option(
            "--programs", help="Installation directory. Default: moot/peers in your cache directory.", file_okay=False
        ),
    ] = None,
    folder: InFolder = None,
) -> None:
    """Compare the keystroke latency and CPU time of Yjs editors on Moot and on the y-websocket server.

    `y-websocket` is the stock server with LevelDB. `provider1` and `provider3` are Moot with one or three nodes and its own
    provider. `endpoint1` and `endpoint3` serve y-websocket clients from a Python backend. The benchmark needs Node.js and
    pycrdt, and installs packages with npm.

    Exit codes: 0 success. 1 a system failed, or a text was wrong. 2 invalid usage, or a program is missing.

    Example: moot bench editors --systems y-websocket,provider1 --rounds 3
    """
    from chaos.bench.editors.rounds import HEADS, Workload, bench_editors, cells
    from chaos.bench.editors.systems import SYSTEMS
    from chaos.bench.peers.programs import default_folder

    names = systems.split(",")
    workload = Workload(rooms, members, rate, seconds)
    if not set(names) <= set(SYSTEMS):
        raise WrongUsage(f"--systems must be among {', '.join(SYSTEMS)}", state="nothing was started")
    installed = (programs or default_folder()).absolute()
    found = run_benchmark(bench_editors, folder, programs=installed, systems=names, workload=workload, rounds=rounds)
    grid = table(*HEADS)
    for row in cells(found):
        grid.add(*row)
    out.print(grid)
    for warning in found["warnings"]:
        say(warning)
    say(f"medians and ranges; rounds: {rounds}, rooms: {rooms}, keystrokes/s: {rooms * rate}, cores: {found['cores']}", "dim")
