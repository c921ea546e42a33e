"""Formats results: the full report of one run, a short one of a failing seed, and the summary of a sweep as JSON."""

from __future__ import annotations

import platform
from dataclasses import asdict
from typing import Any

from chaos.sim.batch import ORDINARY, Suite, Totals
from chaos.sim.run import Outcome
from chaos.sim.scenario import Scenario

CALLS_SHOWN = 400


def lines_of(scenario: Scenario, outcome: Outcome) -> list[str]:
    """The full report of one run, with the most important information last."""
    limits = ", ".join(f"{name}={value}" for name, value in asdict(scenario.limits).items())
    lines = [
        f"seed {scenario.seed}, Python {platform.python_version()}, trace {outcome.trace}",
        f"limits   {limits}",
        f"bounds   {', '.join(map(str, scenario.bounds)) or 'as in a real node'}",
        f"network  {scenario.topology.options if scenario.topology is not None else 'one region'}",
        "",
        "faults",
    ]
    lines += [f"  {fault}" for fault in scenario.faults] or ["  none"]
    if scenario.story is not None:
        lines += ["", "story", f"  {scenario.story}"]
    if scenario.aimed is not None:
        lines += ["", f"triggers that fired during {', '.join(scenario.aimed.mechanisms)}"]
        lines += [f"  {trigger}" for trigger in scenario.aimed.triggers if trigger.mark in outcome.marks]
    if scenario.focus is not None:
        lines += ["", "focus", f"  {', '.join(scenario.focus.subjects)}"]
    if scenario.large is not None:
        lines += ["", "nodes"] + [f"  {member}" for member in scenario.large.members]
    if scenario.disasters is not None:
        lines += ["", "disasters"] + [f"  {each}" for each in (*scenario.disasters.steps, *scenario.disasters.disasters)]
    if scenario.privacy is not None:
        lines += ["", f"episodes, interrupted by {scenario.privacy.interruption or 'nothing'}"]
        lines += [f"  {episode}" for episode in scenario.privacy.episodes]
    lines += ["", "errands"] + ([f"  {errand}" for errand in scenario.errands] or ["  none"])
    lines += ["", "what happened"] + [f"  {line}" for line in outcome.log]
    lines += ["", f"calls ({len(outcome.calls)})"] + [f"  {line}" for line in outcome.calls[-CALLS_SHOWN:]]
    lines += ["", f"last {len(outcome.ring)} events"] + [f"  {line}" for line in outcome.ring]
    lines += ["", verdict(outcome)]
    return lines


def failure_lines(outcome: Outcome, replay: str = "", suite: Suite = ORDINARY) -> list[str]:
    """A short report of a failing seed. replay: the command that runs it again, if it is not a seed of `suite`."""
    lines = [verdict(outcome), "  what happened last"]
    lines += [f"    {line}" for line in outcome.log[-15:]]
    lines += [f"  last {len(outcome.ring)} events"] + [f"    {line}" for line in outcome.ring]
    if replay:
        return [*lines, f"  replay: {replay}"]
    return [*lines, f"  replay: {suite.replay_command(outcome.seed)}", f"  shrink: {suite.shrink_command(outcome.seed)}"]


def verdict(outcome: Outcome) -> str:
    """The result in one line."""
    amount = f"{outcome.events} events, {outcome.simulated_ms / 1000:.1f} simulated s"
    if outcome.failed:
        return f"seed {outcome.seed} FAILED ({amount}) {outcome.checker}: {outcome.violation}"
    found = outcome.availability
    how = f"; no write was acknowledged for {found.pause_ms:.0f} ms at worst" if found is not None else ""
    return f"seed {outcome.seed} passed: {amount}, quiet {outcome.heal_ms / 1000:.2f} s after the last fault{how}"


def summary(totals: Totals, first: int, seconds: float, suite: Suite = ORDINARY) -> dict[str, Any]:
    """The result of a sweep as one value with stable keys."""
    return {
        "seeds": totals.seeds,
        "first": first,
        "digest": totals.digest,
        "events": totals.events,
        "simulated_seconds": round(totals.simulated_ms / 1000, 1),
        "seconds": round(seconds, 1),
        "heal_seconds_max": round(totals.heal_ms_max / 1000, 2),
        "faults": dict(sorted(totals.faults.items())),
        "marks": {
            mark: {"count": totals.marks[mark], "seeds": totals.seeds_with[mark]}
            for mark in sorted({*suite.marks, *totals.marks})
        },
        "marks_unmet": sorted(mark for mark in suite.marks if not totals.marks[mark]),
        "failures": [
            {
                "seed": outcome.seed,
                "checker": outcome.checker,
                "what": outcome.violation,
                "events": outcome.events,
                "replay": suite.replay_command(outcome.seed),
            }
            for outcome in totals.failures
        ],
    }
