"""`moot chaos drill`: rehearses disasters and their repair on a throwaway cluster."""

from __future__ import annotations

import asyncio
import tempfile
from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer

from cluster.cli.output import command, if_json, say, styled, wants_json
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.foundation.humanize import counted


@command
def drill(
    disasters: Annotated[
        list[str] | None,
        typer.Argument(
            help="Disasters to rehearse: halt, archive, majority or everything. Default: all.", metavar="[DISASTER]..."
        ),
    ] = None,
    manual: Annotated[bool, typer.Option("--manual", help="Run the recovery commands yourself in another terminal.")] = False,
    timeout: Annotated[float, typer.Option("--timeout", help="Time to wait for each recovery, in seconds.", min=1)] = 300,
) -> Exit:
    """Rehearse disaster recovery on a throwaway cluster.

    The drill starts three nodes with an archive in a temporary directory, and writes to every shard. For each disaster, it
    shows `moot status` and runs the recovery procedure. Afterwards, every shard must accept commands. An acknowledged command
    may be missing only if the procedure announced the loss and the document's epoch increased. No other cluster is affected.
    The disasters run in this order:

    - halt: a command crashes every node that applies it.
    - archive: the archive is emptied.
    - majority: two of the three nodes are lost with their disks.
    - everything: all nodes are lost with their disks.

    Exit codes: 0 every recovery was verified. 1 a recovery failed or timed out. 2 invalid usage.

    Example: moot chaos drill majority --manual
    """
    from chaos.live.drill.disasters import DISASTERS
    from chaos.live.drill.run import run_drill

    names = disasters or list(DISASTERS)
    if unknown := [name for name in names if name not in DISASTERS]:
        choices = f"choose from {', '.join(DISASTERS)}"
        raise WrongUsage(f"there is no disaster {unknown[0]!r}", state="nothing was started", next_step=choices)
    if manual and wants_json():
        raise WrongUsage(
            "--json and --manual cannot be combined: JSON output would hide the instructions",
            state="nothing was started",
            next_step="omit one of them",
        )
    with tempfile.TemporaryDirectory(prefix="moot-drill-") as folder:
        report = asyncio.run(run_drill(Path(folder), names, say, manual=manual, patience_s=timeout))
    if_json({"passed": not report.failure, **asdict(report)})
    if report.failure:
        say(styled("failed:", "red") + f" {report.failure}")
        return Exit.NO
    say(styled("passed:", "green") + f" {counted(len(report.survived), 'disaster')} repaired")
    return Exit.DONE
