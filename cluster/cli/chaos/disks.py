"""`moot chaos disks`: checks that a full disk stops only writes."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from cluster.cli.output import command, if_json, out, progress, say, styled, table
from cluster.foundation.command_errors import Exit
from cluster.foundation.humanize import counted

MIB = 1 << 20


@command
def disks(
    minutes: Annotated[
        float, typer.Option("--minutes", help="Duration in minutes. At least one round always runs.", min=0)
    ] = 1,
    mib: Annotated[int, typer.Option("--mib", help="Size of each disk, in MiB.", min=100)] = 200,
) -> Exit:
    """Repeatedly fill the disks of three nodes, and check that they recover.

    Each node gets a small in-memory disk. Clients write at full speed, and another program fills the disks to the last byte,
    first one at a time and then simultaneously. Reads may stall for at most 5 s, no acknowledged write may be lost, and all
    nodes must resume writes automatically. Requires permission to mount file systems.

    Exit codes: 0 all checks passed. 1 a check failed. 6 this user cannot mount file systems; nothing was started.

    Example: moot chaos disks --minutes 10
    """
    from chaos.live.full_disks import run_disks

    with progress("seconds", round(minutes * 60)) as advance:
        report = run_disks(mib * MIB, minutes * 60, advance)
    if_json(report)
    _show(report)
    return Exit.DONE if report["passed"] else Exit.NO


def _show(report: dict[str, Any]) -> None:
    grid = table("writes resumed", ">times", ">median", ">at worst")
    for label, waits in report["writes_after_room_s"].items():
        grid.add(label, waits["times"], f"{waits['median']:.1f} s", f"{waits['max']:.1f} s")
    out.print(grid)

    again = ", ".join(f"{node} {counted(count, 'time')}" for node, count in report["begun_again"].items())
    say(
        f"{counted(report['acknowledged'], 'message')} acknowledged, {counted(len(report['lost']), 'document')} wrong; "
        f"{counted(report['single_writes']['refused'], 'single write')} refused; "
        f"longest time without a read {max(report['longest_s_without_read'].values(), default=0.0):.1f} s; "
        f"begun again: {again}"
    )

    for each in report["lost"]:
        say(styled("lost:", "red") + f" {each}")
    if report["failure"]:
        say(styled("failed:", "red") + f" {report['failure']}")
