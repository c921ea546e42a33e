"""`moot chaos disks`: checks that full disks stop writes alone."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from cluster.cli.output import command, if_json, out, progress, say, styled, table
from cluster.command_errors import Exit
from cluster.overview.words import counted

MIB = 1 << 20


@command
def disks(
    minutes: Annotated[float, typer.Option("--minutes", help="For how long, at least one round.", min=0)] = 1,
    mib: Annotated[int, typer.Option("--mib", help="The size of each disk in MiB.", min=100)] = 200,
) -> Exit:
    """Fill the disks of three nodes, again and again.

    Each node gets a small disk in memory. Clients fill the disks at full speed, and another program fills them to the last
    byte: one disk after the other, and all at once. Reads may pause for 5 s at most, nothing that was acknowledged may be
    lost, and all nodes must take writes again by themselves. It needs the right to mount a disk.

    Exit codes: 0 all of it held. 1 something did not. 6 this user may not mount disks; nothing was started.

    Example: moot chaos disks --minutes 10
    """
    from chaos.live.full_disks import run_disks

    with progress("seconds", round(minutes * 60)) as advance:
        report = run_disks(mib * MIB, minutes * 60, advance)
    if_json(report)
    _show(report)
    return Exit.DONE if report["passed"] else Exit.NO


def _show(report: dict[str, Any]) -> None:
    shown = table("writes were taken", ">times", ">median", ">at worst")
    for what, found in report["writes_after_room_s"].items():
        shown.add(what, found["times"], f"{found['median']:.1f} s", f"{found['max']:.1f} s")
    out.print(shown)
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
