"""`moot chaos soak`: checks that resource usage and latency level off under mixed load and faults."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer

from cluster.cli.output import command, if_json, out, progress, say, styled, table
from cluster.foundation.command_errors import Exit
from cluster.foundation.humanize import counted

OUTCOMES = {"passed": (Exit.DONE, "green"), "failed": (Exit.NO, "red"), "inconclusive": (Exit.UNKNOWN, "yellow")}


@command
def soak(
    minutes: Annotated[int, typer.Option("--minutes", help="Duration of the load. Passing takes at least 30.", min=1)] = 60,
    rate: Annotated[int, typer.Option("--rate", help="Operations per second, of all kinds together.", min=5, max=2000)] = 12,
    real_size: Annotated[
        bool,
        typer.Option("--real-size", help="Use default settings and 2.7 GB of documents. Needs about 25 GB of disk."),
    ] = False,
    output: Annotated[
        Path, typer.Option("--output", help="New directory for `samples.jsonl` and the nodes' data and logs.", metavar="DIR")
    ] = Path("moot-soak"),
    samples: Annotated[
        Path | None, typer.Option("--judge", help="Judge the samples in this file instead of running a test.", metavar="FILE")
    ] = None,
) -> Exit:
    """Check that memory, file descriptors, disk usage and latency level off under load and faults.

    The command starts three nodes and two routers, and kills, stops or pauses one of them about once a minute. Clients send,
    read, watch over gRPC and WebSockets, create rooms that expire, upload files and query an aggregate. No acknowledged write
    may be lost. Retention periods and caches are reduced, so that the nodes reach a steady state within minutes.

    With --real-size, the nodes have default settings, and also hold documents of 1 KB to 8 MiB, ten times as much as fits in
    their caches, and large files. Memory and disk usage must then stay within the formulas of the sizing guide.

    Exit codes: 0 all checks passed. 1 a check failed. 5 the run was inconclusive, for example because it was too short.

    Example: moot chaos soak --minutes 60
    """
    from chaos.live.soak.records import load
    from chaos.live.soak.verdict import judge

    if samples is None:
        from chaos.live.soak.run import run_soak
        from cluster.foundation.config import CACHE_BYTES_DEFAULT

        with progress("seconds", minutes * 60) as advance:
            samples = run_soak(output, minutes * 60, rate, advance, cache_bytes_max=CACHE_BYTES_DEFAULT if real_size else 0)
    verdict = judge(load(samples))
    if_json({**asdict(verdict), "samples": str(samples)})
    if verdict.peaks:
        rows = table("measure", "of", ">peak", ">formula")
        for peak in verdict.peaks:
            rows.add(peak.measure, peak.subject, f"{peak.peak:.0f}", f"{peak.limit:.0f}")
    else:
        rows = table("measure", "of", ">early", ">late", ">limit")
        for each in verdict.levels:
            rows.add(each.measure, each.subject, f"{each.early:.1f}", f"{each.late:.1f}", f"{each.limit:.1f}")
    out.print(rows)
    say(
        f"{counted(round(verdict.seconds / 60), 'minute')}, {counted(verdict.faults, 'fault')}, "
        f"{counted(verdict.operations, 'operation')}, {counted(verdict.errors, 'transient error')}, "
        f"{counted(verdict.verified, 'message')} verified; samples in {samples}"
    )
    code, color = OUTCOMES[verdict.outcome]
    summary = "usage stayed within the formulas" if verdict.peaks else "everything leveled off"
    say(styled(verdict.outcome, color) + f": {'; '.join(verdict.reasons) or f'{summary}, and no write was lost'}")
    return code
