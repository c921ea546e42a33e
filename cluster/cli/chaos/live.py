"""`moot chaos live FILE::CLASS`: runs an author's chaos test against real processes. The run is in chaos/live/authored."""

from __future__ import annotations

import math
import secrets
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from cluster.cli.chaos.authored import load_chaos_test, show_outcomes
from cluster.cli.chaos.topology import Bandwidth, Regions, parse_topology
from cluster.cli.cluster_calls import run
from cluster.cli.output import (
    Overwrite,
    check_writable,
    command,
    named_file,
    note,
    only_text,
    out,
    print_json,
    progress,
    say,
    wants_json,
)
from cluster.cli.target_cluster import resolve_cluster
from cluster.cli.target_options import Target, global_target
from cluster.foundation.command_errors import CommandFailed, Exit, WrongUsage
from cluster.foundation.humanize import counted
from cluster.foundation.suggestions import command_line
from cluster.tools.local.connections import NamedCluster

if TYPE_CHECKING:
    from chaos.live.authored.record import LiveRecord
    from chaos.live.authored.schedule import Schedule
    from chaos.plans.topology import Topology
    from cluster.chaos.declaration import Declaration

SECONDS: Final = 60
SEED_MAX: Final = 1_000_000


@command
def live(
    test: Annotated[str, typer.Argument(help="Chaos test, as FILE::CLASS.")],
    seconds: Annotated[
        float | None,
        typer.Option("--seconds", help=f"Duration of the workload, in seconds. Default: {SECONDS}.", min=1, max=86_400),
    ] = None,
    seed: Annotated[
        int | None, typer.Option("--seed", help="Seed of the fault schedule. Default: a random seed, which is printed.", min=0)
    ] = None,
    schedule: Annotated[Path | None, typer.Option("--schedule", help="Fault schedule file to use instead of a seed.")] = None,
    write: Annotated[
        Path | None, typer.Option("--write", help="Write the seed's fault schedule to this file for editing, and exit.")
    ] = None,
    context: Annotated[
        str,
        typer.Option(
            "--context",
            help="Running staging cluster to test, as a saved context or context file. Only faults that its operators"
            " allow are injected.",
            metavar="NAME",
        ),
    ] = "",
    report: Annotated[Path | None, typer.Option("--report", help="File to write an HTML report to.")] = None,
    regions: Regions = "",
    bandwidth: Bandwidth = None,
    force: Overwrite = False,
) -> Exit:
    """Run a chaos test of your own documents against real processes.

    The command starts three local nodes and connects the test's users as clients. During the run, nodes are killed and paused,
    and the network between them is partitioned, delayed or lossy. The documents' histories are replayed in this
    process and every state is checked. All processes and data are removed on exit.

    With --regions, the nodes are assigned to the regions in turn, and the faults apply on top of those delays.

    A seed reproduces the fault schedule, but not the exact execution.

    Exit codes: 0 all checks passed. 1 a check failed. 2 no such test, or invalid schedule. 4 the staging cluster does not allow
    these faults.

    Example: moot chaos live test_cards.py::Table; moot chaos live test_cards.py::Table --seconds 10 --seed 7 --report run.html
    """
    declaration = load_chaos_test(test)
    from chaos.live.authored.schedule import draw

    seed = secrets.randbelow(SEED_MAX) if seed is None else seed
    if schedule is not None and (seconds is not None or write is not None):
        raise WrongUsage("--schedule cannot be combined with --seconds or --write", next_step="omit --seconds and --write")
    context = context or global_target().context
    if context and (declaration.later or declaration.is_world):
        raise WrongUsage("a test with `later`, or of a World, must start its own cluster", next_step="omit --context")

    topology = None
    if regions or bandwidth is not None:
        topology = parse_topology(regions, bandwidth)
    if context and topology is not None:
        raise WrongUsage("--regions applies only to a cluster that the test starts", next_step="omit --context or --regions")
    spread = topology.options.split() if topology is not None else []

    cluster = resolve_cluster(Target(context=context)) if context else None
    if schedule is not None:
        planned = _read(schedule, _nodes_of(cluster) if cluster is not None else ())
    elif cluster is not None:
        planned = _draw_for(cluster, seed, seconds or SECONDS)
    else:
        planned = draw(seed, seconds or SECONDS)
    check_writable(write or report, force=force)
    if write is not None:
        _write(write, planned.to_toml())
        only_text()
        use = _command(test, "--schedule", str(write), *spread, context=context)
        say(f"{counted(len(planned.faults), 'fault')} written to {write}", hint=use)
        return Exit.DONE
    if report is not None and not report.absolute().parent.is_dir():
        raise WrongUsage(f"cannot write {report}: no such directory", state="nothing was started")
    record = _run(test, declaration, planned, seed, context, cluster, topology)
    if report is not None:
        from chaos.live.authored.report import page

        _write(report, page(record))
    if wants_json():
        import msgspec

        print_json(msgspec.to_builtins(record))
    else:
        options = ("--seconds", f"{planned.seconds:g}") if schedule is None else ("--schedule", str(schedule))
        _show(record, declaration, _command(test, *options, "--seed", str(seed), *spread, context=context))
        if report is not None:
            say(f"report   {report}")
    return Exit.NO if record.violations else Exit.DONE


def _command(test: str, *options: str, context: str) -> str:
    """Return the command line that runs the test on the same cluster with the given options."""
    return command_line(["chaos", "live", test, *options, *(["--context", context] if context else [])])


def _read(path: Path, nodes: Sequence[str]) -> Schedule:
    """Read a schedule file. `nodes` are the nodes of the target cluster, if it already exists. Raises WrongUsage."""
    from chaos.live.authored.schedule_file import ScheduleInvalid, read

    try:
        with named_file("read", path, "nothing was started"):
            return read(path.read_bytes(), nodes)
    except ScheduleInvalid as error:
        next_step = "see docs/authoring/chaos.md, or write one: --write FILE"
        raise WrongUsage(f"{path}, {error}", state="nothing was started", next_step=next_step) from None


def _write(path: Path, text: str) -> None:
    with named_file("write", path):
        path.write_text(text, encoding="utf-8")


def _nodes_of(cluster: NamedCluster) -> Sequence[str]:
    """Return the node names of a running cluster. Raises ClusterError."""
    from chaos.live.authored.running_cluster import RunningCluster

    return run(RunningCluster.reach(cluster)).nodes


def _draw_for(cluster: NamedCluster, seed: int, seconds: float) -> Schedule:
    """Generate a schedule with only the faults that all nodes allow. Raises InvalidRequest if they allow none."""
    from chaos.live.authored.running_cluster import RunningCluster
    from chaos.live.authored.schedule import draw

    async def ask() -> Schedule:
        tested = await RunningCluster.reach(cluster)
        return draw(seed, seconds, await tested.allowed(), nodes=tested.nodes, together=False)

    return run(ask())


def _run(
    test: str,
    declaration: Declaration,
    schedule: Schedule,
    seed: int,
    context: str,
    cluster: NamedCluster | None,
    topology: Topology | None,
) -> LiveRecord:
    """Run the test on the cluster `cluster`, or on a new one with `topology` if that is None.

    Raises CommandFailed and ClusterError.
    """
    from chaos.authored.progress import ProgressLines
    from chaos.checkers.violation import Violation
    from chaos.live.authored.guard import guarded
    from chaos.live.authored.run import ProgressCallbacks, run_live, run_there
    from chaos.live.processes import NotReached

    if cluster is None:
        note(f"starting {counted(schedule.nodes, 'node')} ...")
    with progress("seconds", math.ceil(schedule.seconds)) as advance:
        shows = ProgressCallbacks(advance, ProgressLines(note).of("simulating the rest"))
        try:
            if cluster is not None:
                return run(run_there(test, declaration, schedule, seed, context, cluster, shows))
            with guarded() as folder:
                return run(run_live(test, declaration, schedule, seed, folder, shows, topology))
        except NotReached as error:
            raise CommandFailed(f"the cluster did not recover: {error}", reason="NOT_RECOVERED") from None
        except Violation as broken:
            raise CommandFailed(str(broken), state="nothing was started") from broken


def _show(record: LiveRecord, declaration: Declaration, replay_command: str) -> None:
    from chaos.authored.coverage import ENDED, ChaosCoverage
    from chaos.authored.report import NEXT_STATE, Failure, failure_text, state_line

    for broken in record.violations:
        state = ""
        if broken.state is not None:
            state = NEXT_STATE.join(broken.state) if declaration.is_world else state_line(broken.position, broken.state)
        failure = Failure(record.seed or 0, broken.check, broken.what, state, broken.before)
        out.lines(failure_text(failure, replay_command))
        out.print()
    marks = Counter(record.marks) + Counter(f"{ENDED}{call.channel} {call.outcome}" for call in record.calls)
    show_outcomes(declaration, ChaosCoverage(marks))
    for warning in record.warnings:
        say(f"warning: {warning}", "yellow")
    done = f"{counted(len(record.calls), 'message')}, {counted(len(record.faults), 'fault')}, seed {record.seed}"
    say(f"\n{done}; {counted(record.positions, 'state')} of the {'world' if declaration.is_world else 'document'} checked")
    failed = len(record.violations)
    say(f"{counted(failed, 'check')} failed" if failed else "all checks passed", "red" if failed else "green")
