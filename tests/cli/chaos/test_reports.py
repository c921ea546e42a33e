"""Tests the reports of Moot's own chaos commands. The runs are replaced by their results."""

from collections import defaultdict
from unittest.mock import Mock

import pytest

from chaos.mutants.runner import MUTANTS, MutantResult
from chaos.privacy.matrix import Failure, Matrix
from chaos.privacy.revocation.cells import all_cells
from chaos.privacy.roles import cells as roles
from cluster.foundation.command_errors import Exit
from tests.cli.printed_rows import rows_in
from tests.cli.terminal import called


def test_a_hunt_reports_each_bug_at_once_and_all_in_a_table(monkeypatch, tmp_path):
    quick, slow, missed = list(MUTANTS)[:3]
    results = [
        MutantResult(quick, "", "first", "", True, 1, 1.0, 1, "reads", ""),
        MutantResult(slow, "", "second", "", True, 9, 2.0, 9, "logs", "", stumbled=(2, 3)),
        MutantResult(missed, "", "third", "", False, 300, 3.0, None, "", "", sick=(5,), sickness="it hangs"),
    ]
    monkeypatch.setattr("chaos.mutants.runner.hunt_all", lambda names, jobs, first, most, tell: list(map(tell, results)))
    done = called("chaos", "mutants", *(f"--only={each.name}" for each in results), cwd=tmp_path)
    assert done.code == Exit.NO
    assert rows_in(done.err) == [
        f"{quick}: caught by reads after 1 seed, the last 1, 1 s, 2 left",
        f"{slow}: caught by logs after 9 seeds (other checkers failed in 2, 3), the last 9, 2 s, 1 left",
        f"{missed}: missed by 300 seeds, 3 s, 0 left",
    ]
    assert [row.partition(" caught in ")[0] for row in rows_in(done.out)] == [
        "mutant | caught by | seeds | seconds | story",
        f"{quick} | reads | 1 | 1.0 | first",
        f"{slow} | logs | 9 | 2.0 | second",
        f"{missed} | missed | 300 | 3.0 | third",
        "2 of 3 mutants",
        f"seeds needed: median 9, at most 9 ({slow})",
        "seed 5 fails without a mutant: it hangs",
        MUTANTS[missed].replay_command(5),
    ]


@pytest.mark.parametrize("options", [(), ("--quick",)])
def test_a_quick_privacy_run_samples_both_kinds_of_revocation(monkeypatch, tmp_path, options):
    ran = []
    monkeypatch.setattr(Matrix, "run_cover", Mock())
    monkeypatch.setattr(Matrix, "unreached", [])
    monkeypatch.setattr(Matrix, "run_revocations", lambda matrix, cells: ran.extend(cells))
    assert called("chaos", "privacy", *options, cwd=tmp_path).code == Exit.DONE
    for cells in (set(all_cells()), set(roles.all_cells())):
        assert (cells.isdisjoint(ran), cells.issubset(ran)) == (False, not options)


def test_a_privacy_case_prints_its_class_and_the_command_that_repeats_its_failure(monkeypatch, tmp_path):
    case = MUTANTS["addition_tells_the_sum"].case
    monkeypatch.setattr(Matrix, "run_class", lambda matrix, shape, cases: matrix.on_failure(Failure(*cases, "views", "differ")))
    shown = called("chaos", "privacy", "--case", case, cwd=tmp_path).err
    assert "(Document" in shown
    assert rows_in(shown)[-3:] == [f"views: {case}", "differ", f"moot chaos privacy --seed 1 --case '{case}'"]


def test_days_shows_the_pauses_of_each_story(monkeypatch, tmp_path):
    alone = {"pause_ms_median": 100, "pause_ms_max": 2000, "available": 0.9}
    row = {"story": "grow", "what": "", "runs": 1, "alone": alone, "beside_faults": {"available": None}, "failures": []}
    monkeypatch.setattr("cluster.cli.chaos.days._simulate", Mock(return_value=[row]))
    assert rows_in(called("chaos", "days", cwd=tmp_path).out)[1] == "grow | 1 | 100, 2,000 ms; 90% | nothing lost"


def test_disks_shows_how_soon_writes_resumed(monkeypatch, tmp_path):
    report = defaultdict(dict, passed=True, acknowledged=5, single_writes={"refused": 0})
    report["writes_after_room_s"]["one disk"] = {"times": 3, "median": 1, "max": 2}
    monkeypatch.setattr("chaos.live.full_disks.run_disks", Mock(return_value=report))
    assert rows_in(called("chaos", "disks", cwd=tmp_path).out)[1] == "one disk | 3 | 1.0 s | 2.0 s"


def test_gossip_shows_only_what_was_measured_beside_its_target(monkeypatch, tmp_path):
    found = defaultdict(lambda: None, false_deaths=2, targets={"false_deaths": 0}, met={"false_deaths": False}, seeds_failed=[])
    monkeypatch.setattr("chaos.gossip.run.simulate", Mock(return_value=found))
    done = called("chaos", "gossip", cwd=tmp_path)
    assert (done.code, rows_in(done.out)) == (Exit.NO, ["target", "false deaths | 2 | 0"])
