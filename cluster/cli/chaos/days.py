"""`moot chaos days`: checks that writes continue while nodes are added, removed, lost and restarted."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from cluster.cli.chaos.sim import Jobs
from cluster.cli.output import command, if_json, out, progress, say, styled, table
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.foundation.humanize import counted

STORIES = "3-5-3, dead-node, zone-loss, rolling-restart, unwell, stolen-node, killed-while-deploying, all-new"


@command
def days(
    story: Annotated[list[str] | None, typer.Option("--story", help=f"Scenario to run: {STORIES}. Can be repeated.")] = None,
    seeds: Annotated[int, typer.Option("--seeds", help="Number of seeds per scenario.", min=1)] = 5,
    first: Annotated[int, typer.Option("--first", help="First seed.", min=0)] = 1,
    live: Annotated[
        bool, typer.Option("--live", help="Run each scenario once on real local processes, without seeds.")
    ] = False,
    minutes: Annotated[
        float,
        typer.Option(
            "--minutes",
            help="Duration of a soak test that cycles through the scenarios on one cluster. Requires --live.",
            min=0,
            show_default=False,
        ),
    ] = 0,
    viewers: Annotated[int, typer.Option("--viewers", help="Number of viewers in the soak test.", min=1)] = 1000,
    jobs: Jobs = 2,
) -> Exit:
    """Check that writes stay available during routine cluster operations.

    In each scenario (--story), the cluster grows and shrinks, loses a node or a zone, or undergoes a rolling restart while
    clients write. No write may be lost, duplicated or reordered. Each seed is simulated twice: once with the scenario alone,
    and once with the simulator's random faults added. The command prints how long writes were unavailable, and the fraction of
    100 ms intervals with an acknowledged write.

    --live runs the scenarios on real nodes, which takes a minute or two.

    --minutes runs a soak test, which adds a thousand viewers and session churn. No write or viewer may stall for more than a
    second unless a fault explains it. Nodes that run for at least 20 minutes must not leak memory or file descriptors.

    Exit codes: 0 all checks passed. 1 a check failed (the command to reproduce it is printed).

    Example: moot chaos days --seeds 10; moot chaos days --story zone-loss --live
    """
    from chaos.sim.days import SIMULATED_ONLY, MembershipScenario

    names = {each.value: each for each in MembershipScenario}
    unknown = [name for name in story or () if name not in names]
    if unknown:
        raise WrongUsage(f"unknown --story {unknown[0]!r}", next_step=f"one of {STORIES}")
    chosen = (
        [names[name] for name in dict.fromkeys(story)]
        if story
        else [each for each in MembershipScenario if not live or each not in SIMULATED_ONLY]
    )
    simulated = next((each for each in chosen if live and each in SIMULATED_ONLY), None)
    if simulated is not None:
        raise WrongUsage(f"{simulated.value} {SIMULATED_ONLY[simulated]}", next_step="omit --live")
    if minutes:
        if not live:
            raise WrongUsage("--minutes requires real nodes", next_step="add --live")
        return _soak(chosen, minutes, viewers)
    rows = _live(chosen) if live else _simulate(chosen, range(first, first + seeds), jobs)
    if_json({"live": live, "stories": rows})
    _show(rows)
    return Exit.NO if any(row["failures"] for row in rows) else Exit.DONE


def _simulate(chosen: list[Any], seeds: range, jobs: int) -> list[dict[str, Any]]:
    from chaos.sim.days_batch import replay_command, run_stories
    from chaos.sim.report import failure_lines

    with progress("runs", len(chosen) * len(seeds) * 2) as advance:
        results = run_stories(chosen, seeds, jobs, advance)
    for each in results:
        for outcome in each.failures[:1]:
            for line in failure_lines(outcome, replay_command(each.story, outcome.seed)):
                say(line)
    return [each.row() for each in results]


def _live(chosen: list[Any]) -> list[dict[str, Any]]:
    from chaos.live.days import run_stories

    with progress("stories", len(chosen)) as advance:
        return run_stories(chosen, advance)


def _soak(chosen: list[Any], minutes: float, viewers: int) -> Exit:
    from chaos.live.days_soak import run_soak

    with progress("seconds", round(minutes * 60)) as advance:
        report = run_soak(chosen, minutes * 60, viewers, advance)
    if_json(report)
    _show_soak(report)
    return Exit.DONE if report["passed"] else Exit.NO


def _show_soak(report: dict[str, Any]) -> None:
    pauses = table("waited", ">after", ">for", "because of")
    for pause in report["pauses"]:
        cause = pause["explained_by"] or styled("no known fault", "red")
        pauses.add(pause["who"], f"{pause['at_s']:,.0f} s", f"{pause['lasted_s']:.1f} s", cause)
    out.print(pauses)

    nodes = table("node", ">ran for", ">memory", ">open files", "")
    for node in report["nodes"]:
        memory = " to ".join(f"{each / 2**20:.0f}" for each in node["memory_bytes"])
        files = " to ".join(f"{each:.0f}" for each in node["files"])
        verdict = styled("flat", "green") if node["flat"] else styled("grows", "red")
        nodes.add(node["node"], f"{node['lived_s'] / 60:.0f} min", f"{memory} MiB", files, verdict)
    out.print(nodes)

    stories = ", ".join(f"{name} {counted(count, 'time')}" for name, count in report["stories"].items())
    say(
        f"{counted(report['acknowledged'], 'message')}, {counted(report['viewers'], 'viewer')}, "
        f"{report['seconds'] / 60:.0f} minutes; {stories}",
        "dim",
    )
    if report["failure"]:
        say(styled("failed:", "red") + f" {report['failure']}")


def _show(rows: list[dict[str, Any]]) -> None:
    grid = table("story", ">runs", ">alone", ">with faults", "")
    for row in rows:
        failed = len(row["failures"])
        verdict = styled(f"{failed} failed", "red") if failed else styled("nothing lost", "green")
        grid.add(row["story"], row["runs"], _cell(row["alone"]), _cell(row["beside_faults"]), verdict)
    out.print(grid)
    say("write unavailability: median, maximum; fraction of 100 ms windows with an acknowledged write", "dim")
    for row in rows:
        say(f"{row['story']}: {row['what']}", "dim")
        for failure in row["failures"]:
            say(styled(f"{failure['checker']}:", "red") + f" {failure['replay']}")


def _cell(found: dict[str, Any]) -> str:
    if found["available"] is None:
        return ""
    return f"{found['pause_ms_median']:,}, {found['pause_ms_max']:,} ms; {found['available']:.0%}"
