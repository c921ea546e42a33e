"""Tests that the checker of point-in-time restores finds planner bugs without the help of an episode's own assertions."""

from __future__ import annotations

import pytest

from chaos.checkers.disasters import targets
from chaos.checkers.violation import Violation
from chaos.mutants.runner import MUTANTS
from chaos.sim.report import verdict
from chaos.sim.run import run
from cluster.node.restore import restore
from cluster.node.restore.planning import omissions
from tests.seeds import first_seed


@pytest.mark.slow
def test_only_a_silent_omission_is_a_violation(monkeypatch):
    mutant = MUTANTS["unlogged_base_cut_off"]
    check, finished = targets.PointInTimeChecker.check, []
    monkeypatch.setattr(targets, "TRIALS", 24)
    monkeypatch.setattr(targets.PointInTimeChecker, "check", lambda checker: finished.append(checker))
    outcome = run(mutant.reach.suite.draw(first_seed()))
    assert not outcome.failed, verdict(outcome)
    with mutant.planted():
        check(*finished)
        monkeypatch.setattr(restore, "audit_omissions", lambda archive, catalog, ending, metadata: ending.left_out)
        monkeypatch.setattr(omissions._Audit, "short_of", lambda *arguments: ())
        with pytest.raises(Violation, match="silently omits"):
            check(*finished)
