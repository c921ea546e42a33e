"""`moot chaos routers`: checks that routers can be killed and replaced at any time."""

from __future__ import annotations

from dataclasses import asdict
from typing import Annotated

import typer

from cluster.cli.output import command, if_json, progress, say, styled
from cluster.foundation.command_errors import Exit
from cluster.foundation.humanize import counted


@command
def routers(
    kills: Annotated[int, typer.Option("--kills", help="Number of times to kill and replace a router.", min=1, max=500)] = 10,
    secure: Annotated[bool, typer.Option("--secure", help="Use a secure cluster.")] = False,
) -> Exit:
    """Repeatedly kill and replace routers while clients write and watch through them.

    The command starts a temporary cluster of three nodes and three routers, and always kills a router that has clients. No
    write may be lost or duplicated, every watch must resume, and the cluster must stay healthy and keep its three members.

    Exit codes: 0 all checks passed. 1 a check failed.

    Example: moot chaos routers --kills 100
    """
    from chaos.live.routers import run_routers

    with progress("kills", kills) as advance:
        report = run_routers(kills, advance, secure=secure)
    if_json({**asdict(report), "passed": not report.failure})
    if report.failure:
        say(styled("failed", "red") + f" after {counted(report.kills, 'kill')}: {report.failure}")
        return Exit.NO
    say(
        f"{counted(report.kills, 'router')} killed and replaced; {counted(report.acknowledged, 'write')}, none lost or "
        f"duplicated; longest pause {report.longest_pause_ms} ms"
    )
    say("every watch resumed, the cluster stayed healthy, and its registry did not grow")
    return Exit.DONE
