"""Tests for the measurement of the detection rate: its samples, what counts as detected, and its results."""

from __future__ import annotations

import subprocess
import threading
from dataclasses import replace
from pathlib import Path
from pkgutil import resolve_name
from types import SimpleNamespace

import pytest

from chaos.detection import simulation
from chaos.detection.catalog import DRAWS, Fault, candidates, read_catalog
from chaos.detection.checkout import COPIED, Checkout, Run
from chaos.detection.generated import Selection
from chaos.detection.journal import Journal
from chaos.detection.results import Measurement, Result, resume, summary
from chaos.detection.schedule import SEARCHES, schedule
from chaos.detection.trial import HANG_S, search_for
from chaos.detection.undo import SAMPLE_SIZE, CannotMeasure, Undo, read_undo, sample
from chaos.sim import run as phases
from chaos.sim.batch import SCRIPTED

ROOT = Path(__file__).parents[3]
FAULTS = [Fault(f"bug{number}", "time" if number % 2 else "size", "It broke") for number in range(40)]
PATCH = "Proof: runaway\n\n--- a/cluster/a.py\n+++ b/cluster/a.py\n@@ -1 +1 @@\n-fixed\n+broken\n"
UNDO = Undo(Path("bug0.patch"), ("cluster/raft/log.py",), "runaway", ("runaway",), "")
PASSES = Run(True, ("7",), 1.0, 1.0, "")
FAILS = replace(PASSES, passed=False)
HANGS = replace(PASSES, passed=None, last_s=HANG_S)


class ScriptedCheckout:
    """A checkout whose workers have the given outcomes. Later ones run out of time."""

    def __init__(self, *runs: Run) -> None:
        self.runs = list(runs)
        self.skipped = []

    def run(self, undo, search, limit, *, case="", skipped=()):
        self.skipped += skipped
        return self.runs.pop(0) if self.runs else Run(None, ("8",), limit, 1.0, "")


@pytest.fixture
def journal(tmp_path):
    (tmp_path / "journal").write_text("1\ntests/raft/test_a.py::earlier\n")
    return Journal(tmp_path / "journal")


def test_the_catalog_has_unique_names_and_documented_labels():
    faults, manual = read_catalog(), (ROOT / "chaos" / "README.md").read_text().partition("## Detection rate")[2]
    assert len({fault.name for fault in faults}) == len(faults)
    assert [fault for fault in faults if f"`{fault.gap}`" not in manual] == []


def test_samples_are_disjoint_and_independent_of_the_catalogs_order():
    assert sorted(candidates(FAULTS, 1) + candidates(FAULTS, 2), key=FAULTS.index) == FAULTS
    assert candidates(FAULTS[::-1], 1) == candidates(FAULTS, 1)


@pytest.mark.parametrize("draw", DRAWS)
def test_a_sample_is_complete_and_omits_only_what_exists(draw):
    undos = [undo for undo in sample(candidates(read_catalog(), draw)).values() if not undo.obsolete]
    assert len(undos) == SAMPLE_SIZE
    for name in {name for undo in undos for name in undo.without} - set(SCRIPTED):
        assert (ROOT / name.partition("::")[0]).exists() or callable(resolve_name(name))


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("draw", DRAWS)
def test_every_undo_applies_to_the_current_code(draw):
    for undo in sample(candidates(read_catalog(), draw)).values():
        if not undo.obsolete:
            subprocess.run(["git", "apply", "--check", undo.path], cwd=ROOT, check=True)


def test_only_an_obsolete_bug_is_replaced_by_the_next(tmp_path):
    (tmp_path / "bug1.patch").write_text(PATCH)
    with pytest.raises(CannotMeasure, match="bug0"):
        sample(FAULTS, tmp_path, 1)
    (tmp_path / "bug0.patch").write_text("Obsolete: it is gone\n")
    assert [undo.obsolete for undo in sample(FAULTS, tmp_path, 1).values()] == ["it is gone", ""]


@pytest.mark.parametrize(("text", "cause"), [(f"Withuot: a\n{PATCH}", "unknown header"), ("Proof: a\n", "and a diff")])
def test_an_invalid_patch_is_refused(tmp_path, text, cause):
    (tmp_path / "bug.patch").write_text(text)
    with pytest.raises(CannotMeasure, match=cause):
        read_undo(tmp_path / "bug.patch")


def test_an_undo_changes_only_a_copy_and_must_apply(tmp_path):
    for name in COPIED:
        (tmp_path / name).mkdir()
    for name, text in {"pyproject.toml": "", "cluster/a.py": "fixed\n", "bug.patch": PATCH}.items():
        (tmp_path / name).write_text(text)
    undo = read_undo(tmp_path / "bug.patch")
    with Checkout(tmp_path, threading.Event()).copy(undo) as copy:
        assert [(root / "cluster/a.py").read_text() for root in (tmp_path, copy.root)] == ["fixed\n", "broken\n"]
        with pytest.raises(CannotMeasure, match="git apply"), copy.copy(undo):
            pass
    assert not copy.root.exists()


def test_every_search_exists():
    for search in SEARCHES:
        assert (ROOT / search.tests.partition("::")[0]).exists() if search.tests else simulation.suite_named(search.name)
        assert all((ROOT / f"cluster/{name}").is_dir() or (ROOT / f"cluster/{name}.py").exists() for name in search.focus)


@pytest.mark.parametrize("failure", [FAILS, HANGS])
def test_the_search_ends_at_a_confirmed_failure(failure):
    result = search_for(UNDO, ScriptedCheckout(failure, failure), ScriptedCheckout(PASSES), 300)
    assert (result.found_by, result.cases) == ("ordinary 7", {"ordinary": 1})


@pytest.mark.parametrize(("again", "control"), [([], FAILS), ([], HANGS), ([PASSES], PASSES)])
def test_the_search_continues_after_a_failure_that_the_undo_does_not_explain(again, control):
    undone = ScriptedCheckout(FAILS, *again)
    result = search_for(UNDO, undone, ScriptedCheckout(control), 300)
    assert (result.found_by, len(result.unconfirmed), undone.skipped) == ("", 1, ["7"])
    assert list(result.cases) == list(schedule(UNDO.files))


def test_the_episodes_and_phases_of_a_fix_do_not_run(journal, monkeypatch):
    def run(scenario):
        phases.widen_and_roll_back(None)
        ran.append(scenario.seed)
        return SimpleNamespace(failed=False)

    ran = []
    monkeypatch.setattr(simulation, "run", run)
    without = ("runaway", "chaos.sim.run.widen_and_roll_back")
    assert simulation.run_seeds(SCRIPTED["lost-code"], [1, 2], journal, without)
    assert simulation.run_seeds(SCRIPTED["runaway"], [3], journal, without)
    assert ran == [2]


def test_the_tests_of_a_fix_do_not_run_and_the_closest_come_first(journal):
    far, near = "tests/core/test_a.py::far", "tests/raft/test_a.py::"
    items = [SimpleNamespace(nodeid=name) for name in (far, f"{near}proof[1]", f"{near}earlier", f"{near}other")]
    list(Selection(journal, UNDO.files, (f"{near}proof",)).pytest_collection_modifyitems(items))
    assert [item.nodeid for item in items] == [f"{near}other", far]


def test_a_measurement_resumes_only_with_the_same_commit_and_budget(tmp_path):
    saved, path = Measurement("abc", 300, {"bug0": Result("bug0", "ordinary 7")}), tmp_path / "results.json"
    saved.save(path)
    assert resume(path, "abc", 300) == saved
    for other in (("def", 300), ("abc", 10)):
        with pytest.raises(CannotMeasure, match="measured on abc with 300 s"):
            resume(path, *other)


def test_the_summary_lists_the_misses_by_gap():
    lines = summary(FAULTS[:2], {"bug0": Result("bug0", "ordinary 7"), "bug1": Result("bug1")})
    assert list(lines) == ["found 1 of 2 (50%)", "size: missed 0 of 1", "time: missed 1 of 1", "  bug1 It broke"]
