"""`moot chaos mutants`: checks that the simulator detects the deliberate bugs in chaos/mutants/."""

from __future__ import annotations

import time
from difflib import get_close_matches
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from cluster.cli.chaos.sim import Jobs
from cluster.cli.output import Overwrite, check_writable, command, err, if_json, out, say, styled, table
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.foundation.humanize import counted

if TYPE_CHECKING:
    from chaos.mutants.results import Results, SeedRange
    from chaos.mutants.runner import MutantResult


@command
def mutants(
    only: Annotated[list[str] | None, typer.Option("--only", help="Mutant to test. Can be repeated. Default: all.")] = None,
    seeds_max: Annotated[
        int, typer.Option("--seeds-max", help="Number of seeds after which a mutant counts as missed.", min=1)
    ] = 300,
    first: Annotated[int, typer.Option("--first", help="First seed.", min=0)] = 1,
    jobs: Jobs = 2,
    output: Annotated[
        Path | None, typer.Option("--output", help="File to which each result is written immediately, as one JSON line.")
    ] = None,
    resume: Annotated[
        Path | None, typer.Option("--resume", help="Earlier --output file to resume; only the missing mutants are tested.")
    ] = None,
    as_markdown: Annotated[bool, typer.Option("--markdown", help="Print a Markdown table.")] = False,
    force: Overwrite = False,
) -> Exit:
    """Check that the simulator detects known bugs (mutants).

    The command applies one mutant at a time, and runs seeds that are reduced to what its bug needs. A seed catches a mutant if
    it fails with the mutant and passes without it. A mutant is missed after a fixed number of simulated events, or after
    --seeds-max seeds. Each result is printed to stderr immediately. --json prints a list with name, caught, seeds, events,
    seconds, and the seed and checker that caught the mutant.

    Exit codes: 0 all were caught. 1 one was missed, or a seed fails without a mutant. 2 no such mutant, or the --resume file
    was written with different seeds.

    Example: moot chaos mutants --only replay_off_by_one; moot chaos mutants --output found.jsonl --jobs 4
    """
    from chaos.mutants.results import SeedRange, markdown
    from chaos.mutants.runner import MUTANTS, hunt_all

    names = list(dict.fromkeys(only)) if only else list(MUTANTS)
    unknown = [name for name in names if name not in MUTANTS]
    if unknown:
        raise WrongUsage(
            f"there is no mutant {unknown[0]!r}",
            next_step=f"choose another, such as {', '.join(get_close_matches(unknown[0], MUTANTS, cutoff=0))}, or omit --only",
        )
    check_writable(output, force=force or resume is not None)
    began = time.monotonic()
    results, known = _results(output, resume, SeedRange(first, seeds_max))
    left = [name for name in names if name not in known]

    def tell(one: MutantResult) -> None:
        known[one.name] = one
        if results is not None:
            results.add(one)
        behind = sum(name in known for name in names)
        summary = f"{one.name}: {_how_caught(one)}, {one.seconds:.0f} s, {len(names) - behind} left"
        err.print(summary, soft_wrap=True)

    try:
        hunt_all(left, jobs, first, seeds_max, tell)
    finally:
        if results is not None:
            results.close()
    found = [known[name] for name in names]
    if_json([one.row() for one in found])
    if as_markdown:
        out.lines(markdown(found))
    else:
        _show_mutants(found, time.monotonic() - began)
    sound = all(one.caught and not one.sick for one in found)
    return Exit.DONE if sound else Exit.NO


def _results(output: Path | None, resume: Path | None, conditions: SeedRange) -> tuple[Results | None, dict[str, MutantResult]]:
    """Return the results file, if any, and the results that it already contains."""
    from chaos.mutants.results import Results

    if output is not None and resume is not None:
        raise WrongUsage(
            "--resume and --output cannot be combined: new results are appended to the --resume file", next_step="omit --output"
        )
    try:
        if resume is not None:
            results, found = Results.resume(resume, conditions)
            return results, {result.name: result for result in found}
        return (Results.begin(output, conditions) if output is not None else None), {}
    except (OSError, ValueError) as error:
        raise WrongUsage(str(error), next_step="start a new file with --output FILE") from None


def _how_caught(result: MutantResult) -> str:
    if not result.caught:
        return f"missed by {counted(result.seeds, 'seed')}"
    others = f" (other checkers failed in {', '.join(map(str, result.stumbled))})" if result.stumbled else ""
    return f"caught by {result.checker} after {counted(result.seeds, 'seed')}{others}, the last {result.seed}"


def _show_mutants(found: list[MutantResult], seconds: float) -> None:
    from chaos.mutants.runner import MUTANTS

    grid = table("mutant", "caught by", ">seeds", ">seconds", "story")
    for result in found:
        by = styled(result.checker, "green") if result.caught else styled("missed", "red")
        grid.add(result.name, by, result.seeds, f"{result.seconds:.1f}", result.story)
    out.print(grid)
    caught = [result for result in found if result.caught]
    counts = sorted(result.seeds for result in caught)
    style = "green" if len(caught) == len(found) else "red"
    say(styled(f"\n{len(caught)} of {counted(len(found), 'mutant')}", f"bold {style}") + f" caught in {seconds:.0f} s")
    if counts:
        slowest = max(caught, key=lambda result: result.seeds)
        say(f"seeds needed: median {counts[len(counts) // 2]}, at most {slowest.seeds} ({slowest.name})", "dim")
    for result in found:
        if result.sick:
            say(styled(f"seed {result.sick[0]} fails without a mutant:", "red") + f" {result.sickness}")
            for seed in result.sick:
                say(f"  {MUTANTS[result.name].replay_command(seed)}")
