"""`moot chaos sim`, `shrink`: deterministic simulation testing of clusters under faults.

The simulator is in chaos/sim/.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Annotated, Any

import typer

from cluster.cli.chaos.topology import Bandwidth
from cluster.cli.output import command, if_json, out, progress, say, styled, table
from cluster.errors import ConfigurationInvalid
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.foundation.humanize import counted

if TYPE_CHECKING:
    from chaos.sim.batch import Suite
    from chaos.sim.run import Outcome


Jobs = Annotated[int, typer.Option("--jobs", help="Number of parallel processes.", min=1, max=256)]
Disasters = Annotated[
    bool, typer.Option("--disasters", help="Run the disaster suite, in which a simulated operator recovers the cluster.")
]
Composed = Annotated[
    bool, typer.Option("--composed", help="Run the composed suite, which builds disasters from random small actions.")
]
Custody = Annotated[
    bool, typer.Option("--custody", help="Run the custody suite, which loses nodes while replicas are being retired.")
]
Privacy = Annotated[
    bool,
    typer.Option(
        "--privacy", help="Run the privacy suite, which checks that a viewer's output does not depend on hidden values."
    ),
]
Aimed = Annotated[
    bool, typer.Option("--aimed", help="Run the aimed suite, which injects faults at the steps of splits, moves and uploads.")
]
Focused = Annotated[
    bool, typer.Option("--focused", help="Run the focused suite, whose branches destroy one node at rare moments.")
]
Large = Annotated[bool, typer.Option("--large", help="Run the large suite, in which 25 to 50 nodes lose hosts and zones.")]
Episode = Annotated[
    str, typer.Option("--episode", help="Scripted episode to run, such as lost-code. Seeds vary its timing.", metavar="NAME")
]
Regions = Annotated[
    str,
    typer.Option(
        "--regions",
        help="Round trips in ms between three regions (A-B, B-C, A-C), such as 30,70,140, or one for all nodes. "
        "'drawn' gives each seed its own, and 'none' no seed. Default: drawn for a fifth of the seeds.",
        metavar="MS",
    ),
]


@command
def sim(
    test: Annotated[str, typer.Argument(help="Your own chaos test, as FILE::CLASS. Default: test Moot itself.")] = "",
    seeds: Annotated[int, typer.Option("--seeds", help="Number of seeds.", min=1)] = 50,
    first: Annotated[int, typer.Option("--first", help="First seed.", min=0)] = 1,
    seed: Annotated[int | None, typer.Option("--seed", help="Single seed to run, with all its events printed.")] = None,
    only: Annotated[
        str,
        typer.Option(
            "--only", help="Faults and actions to keep, as printed for a shrunk run. Requires FILE::CLASS and --seed."
        ),
    ] = "",
    debug: Annotated[
        bool, typer.Option("--pdb", help="Open the debugger at the failing check. Requires FILE::CLASS and --seed.")
    ] = False,
    coverage: Annotated[
        bool, typer.Option("--coverage", help="Also list how often the seeds reached each rare event.")
    ] = False,
    jobs: Jobs = 2,
    disasters: Disasters = False,
    composed: Composed = False,
    custody: Custody = False,
    episode: Episode = "",
    privacy: Privacy = False,
    large: Large = False,
    aimed: Aimed = False,
    focused: Focused = False,
    regions: Regions = "",
    bandwidth: Bandwidth = None,
) -> Exit:
    """Simulate clusters under faults, and check their invariants.

    Each seed runs one cluster in virtual time. The seed determines the limits, the workload and the faults: networks, disks,
    clocks and processes fail for a few seconds. After the faults end, every accepted operation must complete, viewers must be
    up to date, and replicas must be identical. The same seed on the same commit always produces the same run.

    With --disasters, a majority or the whole cluster is destroyed, a command halts replicas, or the archive is replaced. A
    simulated operator follows the advice of `moot status`, and no recovery command may lose more data than it announces.
    --episode runs one short, scripted disaster or maintenance task. --composed builds disasters from random small actions on an
    idle cluster, and plans restores from many states of its archive. --custody loses nodes during moves and splits, and
    checks that retired copies are neither destroyed early nor kept forever.

    With --privacy, each seed runs twice with different hidden values, and a viewer must receive identical bytes. Together, the
    seeds must cover every scripted action in every circumstance of the viewer, such as watching live, being out of flow-control
    credit or resuming. This takes at least five seeds.

    With --large, a cluster grows to between 25 and 50 nodes while hosts and zones fail or are partitioned. Afterwards, every
    shard must be able to survive the loss of any one host or zone, if there are enough of them.

    With --aimed, each seed runs three mechanisms, such as splits, replica moves and uploads. Their messages, log entries and
    disk writes trigger faults or start other mechanisms.

    With --focused, each seed is a short run of one feature and one or two mechanisms. At its rarest moments, the run forks a
    branch that destroys one node and must lose nothing.

    With --regions, nodes and clients are assigned to the regions in turn, and election timeouts grow to at least seven times
    the longest round trip. It combines with any suite.

    With FILE::CLASS, the users and checks come from a chaos test of your own document. A failing run is shrunk to the faults
    and user actions that are needed to reproduce the failure, and the command that reproduces it is printed.

    Exit codes: 0 all checks passed. 1 a seed failed (the command to reproduce it is printed), or --privacy missed a
    circumstance. 2 no such test or episode.

    Example: moot chaos sim --seeds 200 --jobs 2; moot chaos sim --seed 42; moot chaos sim test_cards.py::Table
    """
    suite = _suite(
        episode,
        disasters=disasters,
        composed=composed,
        custody=custody,
        privacy=privacy,
        large=large,
        aimed=aimed,
        focused=focused,
    )
    suite = _in_regions(suite, regions, bandwidth)
    if test and regions:
        raise WrongUsage("--regions cannot be combined with a test file", next_step="omit it, or use `moot chaos live`")
    if test and suite.option:
        option = suite.option.split()[0]
        raise WrongUsage(f"{option} has its own workload and cannot be combined with a test file", next_step="omit one of them")
    if test:
        from cluster.cli.chaos.authored import run_again, run_test

        if seed is not None and (only or debug):
            return run_again(test, seed, only, debug=debug)
        if not only and not debug:
            return run_test(test, range(first, first + seeds) if seed is None else range(seed, seed + 1), jobs)
    if only or debug:
        raise WrongUsage(
            "--only and --pdb apply only when repeating one run of a test file", next_step="add FILE::CLASS and --seed"
        )
    if seed is not None:
        return _one(seed, suite)
    from chaos.sim.batch import sweep
    from chaos.sim.report import failure_lines, summary
    from cluster.cli.chaos.authored import tell_failure

    began = time.monotonic()
    with progress("seeds", seeds) as advance:

        def report_outcome(outcome: Outcome) -> None:
            if outcome.failed:
                tell_failure(outcome, suite.replay_command(outcome.seed))
            advance()

        totals = sweep(range(first, first + seeds), jobs, report_outcome, suite.scenario)
    found = summary(totals, first, time.monotonic() - began, suite)
    if_json(found)
    if coverage:
        _show_coverage(found)
    _show_summary(found)
    for outcome in totals.failures[:3]:
        for line in failure_lines(outcome, suite=suite):
            say(line)
    incomplete = suite.exhaustive and found["marks_unmet"]
    if incomplete:
        say(f"no seed has reached {', '.join(found['marks_unmet'])}; run more seeds", "red")
    return Exit.NO if totals.failures or incomplete else Exit.DONE


def _suite(episode: str, **flags: bool) -> Suite:
    """Return the suite that the options select. flags: the options of the suites, without their dashes."""
    from chaos.sim.batch import ORDINARY, ROUTINES, SCRIPTED, SUITES

    # An episode is a disaster, so it may come with --disasters.
    options = [f"--{name}" for name, is_set in flags.items() if is_set and not (episode and name == "disasters")]
    options += ["--episode"] if episode else []
    if len(options) > 1:
        raise WrongUsage(f"{options[0]} cannot be combined with {options[1]}", next_step="omit one of the options")
    if not episode:
        return SUITES[options[0]] if options else ORDINARY
    episodes = SCRIPTED | ROUTINES
    if episode not in episodes:
        raise WrongUsage(f"there is no episode {episode!r}", next_step=f"choose one of {', '.join(sorted(episodes))}")
    return episodes[episode]


def _in_regions(suite: Suite, regions: str, bandwidth: str | None) -> Suite:
    try:
        return suite.in_regions(regions, bandwidth)
    except ConfigurationInvalid as error:
        raise WrongUsage(error.message, next_step="for example: --regions 30,70,140 --bandwidth 300KB") from None


def _one(seed: int, suite: Suite) -> Exit:
    from chaos.sim.batch import Totals
    from chaos.sim.report import lines_of, summary
    from chaos.sim.run import run

    began = time.monotonic()
    scenario = suite.scenario(seed)
    outcome = run(scenario, detailed=True)
    totals = Totals()
    totals.add(outcome)
    if_json({**summary(totals, seed, time.monotonic() - began, suite), "trace": outcome.trace})
    for line in lines_of(scenario, outcome):
        say(line)
    return Exit.NO if outcome.failed else Exit.DONE


def _show_coverage(found: dict[str, Any]) -> None:
    grid = table("met", ">times", ">seeds")
    for mark, counts in found["marks"].items():
        grid.add(mark.replace("_", " "), f"{counts['count']:,}", counts["seeds"])
    out.print(grid)
    if found["marks_unmet"]:
        say(f"\nnever met: {', '.join(mark.replace('_', ' ') for mark in found['marks_unmet'])}", "yellow")
    say("")


def _show_summary(found: dict[str, Any]) -> None:
    hurt = ", ".join(f"{count} {kind.replace('_', ' ')}" for kind, count in found["faults"].items())
    say(f"faults   {hurt or 'none'}", "dim")
    reached = len(found["marks"]) - len(found["marks_unmet"])
    say(f"reached  {reached} of {len(found['marks'])} rare events (--coverage lists them)", "dim")
    rate = found["seeds"] / max(found["seconds"], 0.1)
    failed = len(found["failures"])
    style = "red" if failed else "green"
    say(
        styled(f"{failed} of {counted(found['seeds'], 'seed')} failed", style) + f": {counted(found['events'], 'event')}, "
        f"{found['simulated_seconds']:,.0f} simulated s in {found['seconds']:.1f} s ({rate:.1f} seeds/s); "
        f"slowest healing {found['heal_seconds_max']:.1f} s"
    )


@command
def shrink(
    seed: Annotated[int, typer.Argument(help="Failing seed.", min=0)],
    runs: Annotated[int, typer.Option("--runs", help="Maximum number of runs.", min=1)] = 400,
    mutant: Annotated[str, typer.Option("--mutant", help="Mutant to apply first (see `moot chaos mutants`).")] = "",
    disasters: Disasters = False,
    composed: Composed = False,
    custody: Custody = False,
    episode: Episode = "",
    privacy: Privacy = False,
    large: Large = False,
    aimed: Aimed = False,
    focused: Focused = False,
    regions: Regions = "",
    bandwidth: Bandwidth = None,
) -> None:
    """Shrink a failing seed to the faults and calls that are needed to reproduce the failure.

    The command removes faults, disasters, episodes and operations, and shortens faults, as long as the seed fails in the same
    way.

    Exit codes: 0 the shrunk run was printed. 2 the seed does not fail, or no such mutant.

    Example: moot chaos shrink 42
    """
    from contextlib import nullcontext

    from chaos.mutants.runner import MUTANTS
    from chaos.sim.report import lines_of
    from chaos.sim.shrink import Shrinker

    if mutant and mutant not in MUTANTS:
        raise WrongUsage(f"there is no mutant {mutant!r}", next_step="moot chaos mutants")
    suite = _suite(
        episode,
        disasters=disasters,
        composed=composed,
        custody=custody,
        privacy=privacy,
        large=large,
        aimed=aimed,
        focused=focused,
    )
    if mutant and not suite.option:
        suite = MUTANTS[mutant].reach.suite
    if mutant and not regions:
        regions = "none"  # as in the hunt for the mutant
    suite = _in_regions(suite, regions, bandwidth)

    scenario = suite.scenario(seed)
    with MUTANTS[mutant].planted() if mutant else nullcontext(), progress("runs", runs) as advance:
        try:
            small = Shrinker(scenario, runs, lambda _: advance()).shrink()
        except ValueError as error:
            raise WrongUsage(str(error), next_step=suite.replay_command(seed)) from None
    before = scenario
    after = small.scenario
    if_json(
        {
            "seed": seed,
            "runs": small.runs,
            "checker": small.outcome.checker,
            "what": small.outcome.violation,
            "faults": [str(fault) for fault in after.faults],
            "work": [str(work) for work in after.work],
            "disasters": [str(each) for each in (*after.disasters.steps, *after.disasters.disasters)]
            if after.disasters
            else [],
            "episodes": [str(each) for each in after.privacy.episodes] if after.privacy else [],
            "triggers": [str(each) for each in after.aimed.triggers] if after.aimed else [],
            "before": {"faults": len(before.faults), "work": len(before.work)},
        }
    )
    for line in ("work", *(f"  {work}" for work in after.work), *lines_of(after, small.outcome)):
        say(line)
    say(
        f"\n{counted(len(before.faults), 'fault')} and {counted(len(before.work), 'call')} became "
        f"{len(after.faults)} and {len(after.work)} in {counted(small.runs, 'run')}"
    )
