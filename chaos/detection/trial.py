"""Searches for one restored bug, or verifies that its patch restores it."""

from __future__ import annotations

from typing import NamedTuple

from chaos.detection.checkout import PROOF, Checkout, Run
from chaos.detection.results import Result
from chaos.detection.schedule import schedule
from chaos.detection.undo import Undo

CONTROL_S = 300.0
"""The time limit for one case without the patch."""
HANG_S = 30.0
HANG_FACTOR = 5
"""A case hangs if it takes both HANG_S and this many times as long as without the patch."""


class Confirmation(NamedTuple):
    """Whether a case fails because of the patch. evidence: its failure, or why it does not count."""

    shows_bug: bool
    evidence: str


def search_for(undo: Undo, undone: Checkout, control: Checkout, budget_s: float) -> Result:
    """Run the scheduled searches until a failure is confirmed. Confirmations do not count against the budget."""
    result, weights = Result(undo.path.stem), schedule(undo.files)
    weight_left = sum(weights.values())
    for search, weight in weights.items():
        until_s = result.seconds + (budget_s - result.seconds) * weight / weight_left
        weight_left -= weight
        started: list[str] = []
        while result.seconds < until_s:
            run = undone.run(undo, search, until_s - result.seconds, skipped=started)
            started += run.cases
            result.seconds += run.seconds
            result.cases[search] = len(started)
            if not _is_suspect(run):
                break
            case = run.cases[-1]
            shows_bug, evidence = confirm(undo, undone, control, search, case)
            if shows_bug:
                result.found_by, result.output = f"{search} {case}", evidence
                return result
            result.unconfirmed.append(f"{search} {case} {evidence}")
    return result


def confirm(undo: Undo, undone: Checkout, control: Checkout, search: str = PROOF, case: str = "") -> Confirmation:
    """Run one case alone. It shows the bug if it passes without the patch, and fails or hangs with it."""
    without = control.run(undo, search, CONTROL_S, case=case)
    if not without.passed:
        return Confirmation(False, f"fails without the patch: {without.output}")
    again = undone.run(undo, search, max(HANG_S, HANG_FACTOR * without.seconds), case=case)
    if again.passed or not again.cases:
        return Confirmation(False, "does not fail with the patch")
    return Confirmation(True, "hangs" if again.passed is None else again.output)


def _is_suspect(run: Run) -> bool:
    return bool(run.cases) and (run.last_s >= HANG_S if run.passed is None else not run.passed)
