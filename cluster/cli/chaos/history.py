"""`moot chaos history`: checks that what clients observe of a real cluster under faults is linearizable."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path
from typing import Annotated, Final

import typer

from cluster.cli.output import command, if_json, say, styled
from cluster.foundation.command_errors import Exit, WrongUsage

ENDINGS: Final = {"passed": ("green", Exit.DONE), "failed": ("red", Exit.NO), "inconclusive": ("yellow", Exit.UNKNOWN)}


@command
def history(
    seconds: Annotated[
        int, typer.Option("--seconds", help="How long to inject faults. Every kind is tried at least once.", min=1, max=600)
    ] = 60,
    out: Annotated[Path, typer.Option("--output", help="New or empty directory for the results.")] = Path("moot-history"),
    plant_stale_read: Annotated[
        bool, typer.Option("--plant-stale-read", help="Plant a bug that serves stale reads. The run must then fail.")
    ] = False,
    porcupine: Annotated[
        str | None,
        typer.Option("--porcupine", help="Path of the Porcupine driver. Default: moot-porcupine, if it is installed."),
    ] = None,
) -> Exit:
    """Record what clients observe under faults, and check it for linearizability.

    Twelve clients append to lists and read them on a throwaway cluster of four nodes. Meanwhile, leaders are killed, paused and
    partitioned, clocks jump, and shards split and move. The check uses only the clients' requests, results and times.

    The results are a timeline (report.html), the history for Porcupine (porcupine.jsonl) and for Jepsen's Elle (elle.edn), and
    the nodes' logs. To have Porcupine check the run too, install its driver as chaos/live/history/README.md describes.

    Exit codes: 0 passed. 1 the history is not linearizable, or the cluster did not recover. 2 invalid usage. 5 inconclusive,
    for example because a kind of fault never took effect.

    Example: moot chaos history --seconds 120; moot chaos history --plant-stale-read --output planted
    """
    program = shutil.which(porcupine or "moot-porcupine")
    if porcupine and program is None:
        raise WrongUsage(f"--porcupine: {porcupine} is not an executable program", state="nothing was started")
    _prepare(out)
    from chaos.live.history.run import REPORT, run_history

    result = run_history(out, seconds, say, planted=plant_stale_read, porcupine=program)
    if_json({**result.row(), "report": str(out / REPORT)})
    for line in (*result.facts(), f"Report: {out / REPORT}"):
        say(line)
    color, code = ENDINGS[result.verdict]
    say(styled(f"{result.verdict}:", color) + f" {result.reason}")
    return code


def _prepare(out: Path) -> None:
    """Ensure that the directory is writable and empty: a run cannot be repeated, so its results are never overwritten."""
    try:
        out.mkdir(parents=True, exist_ok=True)
        if any(out.iterdir()):
            raise WrongUsage(
                f"{out} is not empty", state="nothing was started", next_step="choose another directory: --output DIR"
            )
        tempfile.TemporaryFile(dir=out).close()
    except OSError as error:
        raise WrongUsage(f"cannot write to {out}: {error.strerror}", state="nothing was started") from None
