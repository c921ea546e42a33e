"""`moot chaos sim FILE::CLASS`: runs an author's chaos test in simulated clusters."""

from __future__ import annotations

import os
import sys
from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.cli.output import err, only_text, out, print_json, say, table, wants_json
from cluster.errors import ClusterError
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.foundation.humanize import counted
from cluster.foundation.suggestions import moot

if TYPE_CHECKING:
    from chaos.authored.coverage import ChaosCoverage
    from chaos.authored.progress import Progress, ProgressLines
    from chaos.sim.run import Outcome
    from cluster.chaos.declaration import Declaration

SHOWN: Final = 3
"""The maximum number of failures to shrink and show, each from a different check."""
HASH_SEED: Final = "PYTHONHASHSEED"


def run_test(test_path: str, seeds: range, jobs: int) -> Exit:
    """Run a test with the given seeds and print the outcomes. Raises WrongUsage if the test does not exist."""
    _fix_hashes()
    declaration = load_chaos_test(test_path)
    from chaos.authored.coverage import ChaosCoverage
    from chaos.sim.authored_seeds import draw_test
    from chaos.sim.batch import sweep

    lines = _progress_lines()

    def report_outcome(outcome: Outcome) -> None:
        if outcome.failed:
            tell_failure(outcome, _again(test_path, outcome.seed))

    def report_progress(seed: int, progress: Progress) -> None:
        lines.of(f"seed {seeds.index(seed) + 1} of {len(seeds)}")(progress)

    totals = sweep(seeds, min(jobs, len(seeds)), report_outcome, partial(draw_test, test_path), report_progress)
    if wants_json():
        failures = [_row(test_path, outcome) for outcome in totals.failures]
        print_json({"test": test_path, "seeds": totals.seeds, "first": seeds[0], "failures": failures})
    else:
        first = {outcome.checker: outcome for outcome in reversed(totals.failures)}
        for outcome in list(first.values())[:SHOWN]:
            _show_shrunk(test_path, outcome.seed)
        show_outcomes(declaration, ChaosCoverage(totals.marks))
        failed = len(totals.failures)
        say(f"\n{failed} of {counted(totals.seeds, 'seed')} failed", "red" if failed else "green")
    return Exit.NO if totals.failures else Exit.DONE


def tell_failure(outcome: Outcome, replay_command: str) -> None:
    """Report a failed seed immediately, because the other seeds and shrinking are slow.

    `replay_command` is the command to reproduce it.
    """
    if wants_json():
        return
    summary = outcome.violation.partition("\n")[0]
    err.lines(f"seed {outcome.seed} FAILED  {outcome.checker}: {summary}\nagain    {replay_command}")


def run_again(test_path: str, seed: int, only: str, *, debug: bool) -> Exit:
    """Run one seed, restricted to the parts in `only`. With `debug`, open the debugger at the failing check."""
    _fix_hashes()
    only_text()
    load_chaos_test(test_path)
    from chaos.authored.report import failure_text
    from chaos.checkers.violation import Violation
    from chaos.sim import authored_parts as parts
    from chaos.sim.authored_seeds import draw_test, failure_of
    from chaos.sim.run import run

    scenario = draw_test(test_path, seed)
    if only:
        try:
            scenario = parts.only(scenario, set(only.split(",")))
        except ValueError as error:
            raise WrongUsage(str(error), next_step=f"{_again(test_path, seed)} prints the parts that it needs") from None
    broken: list[Violation] = []
    outcome = run(scenario, detailed=True, on_violation=broken.append, on_progress=_progress_lines().of(f"seed {seed}"))
    if not outcome.failed:
        out.lines("\n".join(outcome.story))
        say(f"seed {seed} passed", "green")
        return Exit.DONE
    replay_command = _again(test_path, seed, only or None)
    out.lines(failure_text(failure_of(outcome), replay_command, whole=True))
    if debug and broken:
        import pdb

        pdb.post_mortem((broken[0].__cause__ or broken[0]).__traceback__)
    return Exit.NO


def _fix_hashes() -> None:
    """Re-execute with a fixed string hash seed, because a rule may iterate over a set, whose order depends on that seed."""
    if os.environ.get(HASH_SEED, "random") == "random":
        os.environ[HASH_SEED] = "0"
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])


def load_chaos_test(test_path: str) -> Declaration:
    """Load the test at `FILE::CLASS`. Raises WrongUsage if it does not exist or its document cannot be deployed."""
    from chaos.authored.code import spaces_of, versions_of
    from chaos.authored.loading import NoSuchTest, load_test

    try:
        declaration = load_test(test_path)
        versions_of(declaration)
        spaces_of(declaration)
    except (NoSuchTest, TypeError, ClusterError) as error:
        raise WrongUsage(str(error), next_step="see docs/authoring/chaos.md") from None
    return declaration


def _progress_lines() -> ProgressLines:
    from chaos.authored.progress import ProgressLines

    return ProgressLines((lambda line: None) if wants_json() else err.lines)


def _show_shrunk(test_path: str, seed: int) -> None:
    """Shrink a failing run and print the result."""
    from chaos.authored.report import failure_text
    from chaos.sim import authored_parts as parts
    from chaos.sim.authored_seeds import draw_test, shrink_scenario

    drawn = draw_test(test_path, seed)
    err.print(f"shrinking seed {seed}: rerunning it with fewer faults and steps")
    failure, small = shrink_scenario(drawn, _progress_lines().of(f"shrinking seed {seed}"))
    out.lines(failure_text(failure, _again(test_path, seed, ",".join(parts.names_of(small, drawn)))))
    say("debug    the same with --pdb: stops where the check fails\n")


def show_outcomes(declaration: Declaration, coverage: ChaosCoverage) -> None:
    """Print which messages succeeded and which were refused, and what the runs did not cover."""
    from cluster.chaos.actor import DONE, UNKNOWN

    grid = table("message", ">done", ">no answer", "refused")
    for channel, counts in sorted(coverage.outcomes.items()):
        refused = sorted((-count, name) for name, count in counts.items() if name not in (DONE, UNKNOWN))
        refusals = ", ".join(f"{-count:,} {name}" for count, name in refused)
        grid.add(channel, f"{counts.get(DONE, 0):,}", f"{counts.get(UNKNOWN, 0):,}", refusals)
    out.print(grid)
    for line in coverage.settling(declaration):
        say(line)
    for line in coverage.missed(declaration):
        say(line, "yellow")


def _row(test_path: str, outcome: Outcome) -> dict[str, object]:
    replay = _again(test_path, outcome.seed)
    return {"seed": outcome.seed, "check": outcome.checker, "what": outcome.violation, "replay": replay}


def _again(test_path: str, seed: int, only: str | None = None) -> str:
    return moot("chaos sim", test_path, seed=seed, only=only)
