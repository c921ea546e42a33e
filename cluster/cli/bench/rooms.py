"""`moot bench rooms`: compares Moot with workerd on many small rooms. The benchmark is in chaos/bench/rooms/."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.bench.commands import InFolder, Seconds, positive_numbers, run_benchmark
from cluster.cli.output import command, out, say, table
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.humanize import counted

RATES: Final = (500, 1000, 2000, 4000, 8000, 16_000)
FINER_RATES: Final = tuple(int(round(RATES[0] * 2 ** (step / 6), -1)) for step in range(-7, 30))
"""Six rates per doubling, about 12% apart."""


@command
def rooms(
    systems: Annotated[str, typer.Option("--systems", help="Systems to measure, comma-separated.")] = "moot1,moot3,workerd",
    builds: Annotated[
        list[str] | None,
        typer.Option("--build", metavar="NAME=PYTHON", help="Name and interpreter of another Moot installation. Repeatable."),
    ] = None,
    rates: Annotated[
        str, typer.Option("--rates", help="Messages per second, comma-separated. Default: a search, to within about 12%.")
    ] = "",
    rounds: Annotated[int, typer.Option("--rounds", help="Number of rounds; each measures every system once.", min=1)] = 5,
    seconds: Seconds = 3.0,
    room_count: Annotated[int, typer.Option("--rooms", help="Number of rooms.", min=1)] = 250,
    members: Annotated[int, typer.Option("--members", help="Number of WebSockets per room.", min=2, max=64)] = 4,
    settle: Annotated[
        float, typer.Option("--settle", help="Longest wait for nodes to redirect players to their leaders, in seconds.", min=0)
    ] = 300.0,
    round_robin: Annotated[
        bool, typer.Option("--round-robin", help="Connect players to the nodes in turn, not to their leaders. Takes minutes.")
    ] = False,
    programs: Annotated[
        Path | None,
        typer.Option(
            "--programs",
            help="Installation directory for workerd. Default: moot/peers in your cache directory.",
            file_okay=False,
        ),
    ] = None,
    folder: InFolder = None,
) -> None:
    """Compare Moot with workerd (Durable Objects) on many small rooms.

    Each message durably changes one row, which all members of the room receive and verify. The main result is the highest
    rate that a system delivers with a p99 latency under 100 ms. Its peak under overload is also shown. The benchmark needs
    Node.js, and installs workerd with npm.

    A system is `workerd`, or Moot with a number of nodes: `moot3`. `moot3/12` has 12 shards, and `moot3:old` runs the --build
    named `old`.

    Exit codes: 0 success. 1 a system failed, or a value was wrong or missing. 2 invalid usage, or a program is missing.

    Example: moot bench rooms --systems moot1,workerd --rounds 3
    """
    from chaos.bench.peers.programs import default_folder
    from chaos.bench.rooms.rounds import Workload, bench_rooms
    from chaos.bench.rooms.systems import parse_system

    interpreters = dict(map(_build, builds or ()))
    try:
        parsed = {name: parse_system(name, interpreters) for name in systems.split(",")}
    except ValueError as error:
        raise WrongUsage(f"--systems: {error}", state="nothing was started") from None
    ladder, finer = (sorted(set(positive_numbers("--rates", rates))), ()) if rates else (RATES, FINER_RATES)
    workload = Workload(room_count, members, ladder, finer, seconds, settle, round_robin)
    installed = (programs or default_folder()).absolute()
    _show(run_benchmark(bench_rooms, folder, programs=installed, systems=parsed, workload=workload, rounds=rounds))


def _build(text: str) -> tuple[str, Path]:
    """Parse a value of --build. Raises WrongUsage."""
    name, _, python = text.partition("=")
    if not name or (found := shutil.which(python)) is None:
        raise WrongUsage(f"--build must be NAME=PYTHON with an existing interpreter, not {text!r}", state="nothing was started")
    return name, Path(found).absolute()  # resolving its symlink would leave the virtual environment


def _show(found: dict[str, Any]) -> None:
    from chaos.bench.rooms.summary import PEAK_HEADS, RATE_HEADS, SUSTAINED_HEADS, peak_cells, rate_cells, sustained_cells

    for heads, cells in ((SUSTAINED_HEADS, sustained_cells), (PEAK_HEADS, peak_cells), (RATE_HEADS, rate_cells)):
        grid = table(*heads)
        for row in cells(found):
            grid.add(*row)
        out.print(grid)
        say("")
    for warning in found["warnings"]:
        say(warning)
    say(
        f"{'; '.join(dict.fromkeys(found['versions'].values()))}; {counted(found['rooms'], 'room')} of {found['members']}; "
        f"medians and ranges of {counted(found['rounds'], 'round')}, {found['seconds']:g} s per rate, "
        f"{counted(found['cores'], 'core')} {found['machine']}",
        "dim",
    )
