"""Tests that the checker of point-in-time restores finds planner bugs without the help of an episode's own assertions."""

from __future__ import annotations

import pytest

from chaos.checkers.disasters import targets
from chaos.checkers.violation import Violation
from chaos.mutants import restores
from chaos.sim.batch import SCRIPTED
from chaos.sim.report import verdict
from chaos.sim.run import run
from cluster.node.restore import restore
from cluster.node.restore.planning import omissions
from tests.seeds import share

CASES = [
    ("time-after-unlogged-base", "unlogged_base_cut_off", True),
    ("time-in-reshipped-log", "reshipped_entries_cut_off", True),
    ("time-in-abandoned-line", "unrecorded_recovery_undated", True),
    ("time-before-overwrite", "overwritten_entries_omitted", True),
    ("time-after-abandoned-base", "bases_not_audited", False),
]
"""An episode, a mutant, and whether the plan's audit reports what that mutant omits."""


@pytest.mark.slow
@pytest.mark.parametrize(("episode", "name", "is_reported"), share(CASES, 1))
def test_only_a_silent_omission_is_a_violation(episode, name, is_reported, monkeypatch):
    check, finished = targets.PointInTimeChecker.check, []
    monkeypatch.setattr(targets, "TRIALS", 24)
    monkeypatch.setattr(targets.PointInTimeChecker, "check", lambda checker: finished.append(checker))
    outcome = run(SCRIPTED[episode].draw(1))
    assert not outcome.failed, verdict(outcome)
    with next(each for each in restores.MUTANTS if each.name == name).planted():
        if is_reported:
            check(*finished)
            monkeypatch.setattr(restore, "audited", lambda archive, catalog, ending, metadata: ending.left_out)
            monkeypatch.setattr(omissions._Audit, "short_of", lambda *arguments: ())
        with pytest.raises(Violation, match="silently omits"):
            check(*finished)
