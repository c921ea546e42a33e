"""Tests for mutation testing: a run detects mutants, reports the survivors, and leaves the product unchanged."""

from __future__ import annotations

import ast
import dataclasses
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from chaos.mutants import runner as hunting
from chaos.mutants.mutant import Mutant, Patch, collector
from chaos.mutants.reach import only
from chaos.mutants.results import markdown
from chaos.mutants.runner import EVENTS_MAX, MUTANTS, SEEDS_MAX, MutantResult, control_failure, hunt, hunt_all
from chaos.plans.faults import Wipe
from chaos.sim.run import Outcome
from chaos.sim.scenario import Scenario, draw
from cluster.documents.wasm.engine.pages import pages_are_known
from cluster.shard.persistence.cache import DocumentCache
from tests.cli.terminal import called
from tests.seeds import first_seed, sample

FIRST = first_seed()
"""`make fuzz` varies it, which shows that the bugs are not found only by hand-picked seeds."""

QUICK = ("append_acked_before_sync", "vote_told_before_sync", "leader_commits_alone", "quorum_one_short")
"""Mutants that nearly every seed detects. They share one run without a mutant. `moot chaos mutants` runs the others."""


@pytest.mark.parametrize("name", sample([*QUICK, *[name for name in MUTANTS if name not in QUICK]], len(QUICK)))
def test_a_mutant_is_detected_within_the_budget(name: str) -> None:
    if MUTANTS[name].layer == "instances" and not pages_are_known():
        pytest.skip("this kernel does not tell which pages were written, so no instance is kept")
    result = hunt(name, FIRST)
    assert result.caught, result
    assert not result.sick, result


def judged(violation: str, checker: str, events: int = 0) -> Callable[[Scenario], Outcome]:
    """Stands for `run`, and ends each run with this verdict."""
    return lambda scenario: Outcome(scenario.seed, violation, checker, events, 0.0, 0.0, "", {}, {})


@pytest.fixture
def caught_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every seed fails with a planted bug, and none without one. So tests about results need no simulation."""
    monkeypatch.setattr(hunting, "run", judged("broken", "equal replicas"))
    monkeypatch.setattr(hunting, "control_failure", lambda seed, suite: "")


def test_a_bug_that_no_checker_sees_is_reported_as_missed(monkeypatch: pytest.MonkeyPatch) -> None:
    harmless = Mutant("harmless", "documents", "a cache as large as ever", lambda patch: None)
    monkeypatch.setitem(MUTANTS, "harmless", harmless)
    monkeypatch.setattr(hunting, "run", judged("", ""))
    missed = hunt("harmless", 1, 3)
    assert (missed.caught, missed.seeds, missed.seed, missed.checker) == (False, 3, None, "")
    assert missed.row()["caught"] is False


def test_a_seed_that_fails_without_the_bug_does_not_catch_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """The result names it as `sick`, because it shows a bug of the product."""
    harmless = Mutant("harmless", "documents", "", lambda patch: None)
    monkeypatch.setitem(MUTANTS, "harmless", harmless)
    monkeypatch.setattr(hunting, "run", judged("broken", "equal replicas"))
    monkeypatch.setattr(hunting, "control_failure", control_failure.__wrapped__)
    told = hunt("harmless", 1, 3)
    assert not told.caught
    assert (len(told.sick), told.sickness) == (3, "equal replicas: broken")


def test_a_hunt_ends_when_its_events_are_spent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hunting, "run", judged("", "", EVENTS_MAX // 4))
    missed = hunt("replay_off_by_one")
    assert (missed.caught, missed.seeds, missed.events) == (False, 4, EVENTS_MAX)


@pytest.mark.parametrize(
    ("named", "failing", "counts"),
    [("time", "time", True), ("time", "order", False), ("", "order", True), ("", "exceptions", False)],
)
def test_any_checker_counts_unless_the_mutant_names_one(
    named: str, failing: str, counts: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(MUTANTS, "bug", Mutant("bug", "documents", "", lambda patch: None, checker=named))
    monkeypatch.setattr(hunting, "run", judged("broken", failing))
    monkeypatch.setattr(hunting, "control_failure", lambda seed, suite: "")
    told = hunt("bug", 1, 1)
    assert (told.caught, bool(told.stumbled)) == (counts, not counts)


def test_an_error_in_the_mutant_code_stops_the_search(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise every seed would count as catching the bug."""
    found, mutant = collector()

    @mutant("raises")
    def raises(patch: Patch) -> None:
        def get(*arguments: object) -> object:
            raise NameError("the planting code is wrong")

        patch.set(DocumentCache, "get", get)

    monkeypatch.setitem(MUTANTS, "raises", found[0])
    with pytest.raises(AssertionError, match="the planting code of raises raised"):
        hunt("raises", 1, 2)


@pytest.mark.parametrize("name", MUTANTS)
def test_a_mutant_can_be_applied_and_reverted(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The attributes that it replaces exist. No seed is run, so this check is quick. It finds most renames."""
    replaced: dict[tuple[int, str], tuple[object, object]] = {}
    replace = Patch.set

    def noted(patch: Patch, place: object, attribute: str, value: object) -> object:
        before = replace(patch, place, attribute, value)
        replaced.setdefault((id(place), attribute), (place, before))
        return before

    monkeypatch.setattr(Patch, "set", noted)
    with MUTANTS[name].planted():
        pass
    for (_, attribute), (place, before) in replaced.items():
        assert vars(place)[attribute] is before


def test_planted_code_uses_names_that_the_product_has() -> None:
    """Otherwise a renamed attribute would raise, or have no effect, only when a seed reaches the planted code."""
    root = Path(__file__).parents[3]
    files = [path for folder in ("cluster", "chaos/plans", "chaos/sim") for path in (root / folder).rglob("*.py")]
    known = set(re.findall(r"\w+", "\n".join(path.read_text() for path in files))) | set(dir(dataclasses))
    for path in (root / "chaos" / "mutants").glob("*.py"):
        tree = ast.parse(path.read_text())
        if any(isinstance(node, ast.Assign) and "MUTANTS" in ast.unparse(node.targets[0]) for node in tree.body):
            used = {node.attr for node in ast.walk(tree) if isinstance(node, ast.Attribute)}
            assert used <= known, f"{path.name} uses {sorted(used - known)}"


def test_replacing_something_that_does_not_exist_or_takes_other_arguments_raises() -> None:
    """Otherwise a renamed method would leave its mutant without effect, and a call that fails would count as a bug found."""
    patch = Patch()
    with pytest.raises(KeyError):
        patch.set(DocumentCache, "no_such_method", None)
    with pytest.raises(TypeError):
        patch.set(DocumentCache, "get", lambda cache, space: None)
    assert DocumentCache.get.__name__ == "get"
    with pytest.raises(AssertionError, match="is in no table"):
        patch.handler({"role": {}}, print, print)


def test_every_mutant_has_a_name_and_a_description() -> None:
    assert len(MUTANTS) >= 20
    for mutant in MUTANTS.values():
        assert mutant.name.isidentifier()
        assert mutant.story
    stories = [mutant.story for mutant in MUTANTS.values()]
    assert len(set(stories)) == len(stories), "two mutants have the same story"


def test_results_come_in_the_order_of_the_names(monkeypatch: pytest.MonkeyPatch) -> None:
    """Several processes hunt, and whoever is done first is reported first."""
    reported: list[MutantResult] = []
    names = ["watch_resumes_one_too_early", "replay_off_by_one"]
    monkeypatch.setattr(hunting, "_hunts", lambda names, *_: (hunt(name, 1, 0) for name in reversed(names)))
    found = hunt_all(names, 2, 1, 1, reported.append)
    assert [one.name for one in found] == names
    assert [one.name for one in reported] == names[::-1]


def test_the_command_fails_when_a_mutant_survives(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hunting, "run", judged("", ""))
    options = ("--only", "replay_off_by_one", "--seeds-max", "1", "--jobs", "1")
    missed = called("chaos", "mutants", *options, cwd=tmp_path)
    assert missed.code == 1
    assert "missed" in missed.out
    assert "0 of 1" in missed.out


@pytest.mark.usefixtures("caught_at_once")
@pytest.mark.extended
def test_a_search_skips_seeds_that_cannot_trigger_its_mutant(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skipped seeds are not counted."""
    monkeypatch.setitem(
        MUTANTS, "breaks", Mutant("breaks", "documents", "breaks what it meets", lambda patch: None, only(faults=[Wipe]))
    )
    caught = hunt("breaks", FIRST, 20)
    assert (caught.caught, caught.seeds, caught.reach) == (True, 1, "Wipe")
    assert caught.seed is not None
    assert any(isinstance(fault, Wipe) for fault in draw(caught.seed).faults)
    skipped = [draw(seed).faults for seed in range(FIRST, caught.seed) if draw(seed).story is None and draw(seed).nodes == 3]
    assert not any(isinstance(fault, Wipe) for faults in skipped for fault in faults)


@pytest.mark.usefixtures("caught_at_once")
def test_results_are_printed_and_a_stopped_run_can_be_resumed(tmp_path: Path) -> None:
    """Standard error gets a line for each bug that is done. Bugs whose results are in the file are not hunted again."""
    names = ("--only", "replay_off_by_one", "--only", "leader_commits_alone", "--first", "1", "--jobs", "1")
    full = called("chaos", "mutants", *names, "--output", "found.jsonl", "--json", cwd=tmp_path)
    assert full.code == 0, full.err
    assert [(row["name"], row["caught"]) for row in full.json] == [("replay_off_by_one", True), ("leader_commits_alone", True)]
    for row in full.json:
        assert 1 <= row["seeds"] <= SEEDS_MAX
        assert row["seconds"] >= 0
        assert row["checker"]
    progress = full.err.splitlines()
    assert [line.partition(":")[0] for line in progress] == ["replay_off_by_one", "leader_commits_alone"]
    assert [line.rpartition(", ")[2] for line in progress] == ["1 left", "0 left"]
    assert all("the last " in line and " s, " in line for line in progress)

    file = tmp_path / "found.jsonl"
    lines = file.read_text().splitlines(keepends=True)
    assert len(lines) == 3
    file.write_text("".join(lines[:2]) + lines[2][:40])
    resumed = called("chaos", "mutants", *names, "--resume", "found.jsonl", "--json", cwd=tmp_path)
    assert [line.partition(":")[0] for line in resumed.err.splitlines()] == ["leader_commits_alone"]

    def without_seconds(rows: list[dict[str, object]]) -> list[dict[str, object]]:
        return [{**row, "seconds": 0} for row in rows]

    assert without_seconds(resumed.json) == without_seconds(full.json)
    assert len(file.read_text().splitlines()) == 3


def test_a_file_with_results_of_other_seeds_is_not_resumed(tmp_path: Path) -> None:
    """Counts of different seeds do not belong in one table. The file is not changed."""
    file = tmp_path / "found.jsonl"
    for content in ('{"first": 1, "seeds_max": 300}\n', "no JSON\n", ""):
        file.write_text(content)
        refused = called(
            "chaos", "mutants", "--only", "replay_off_by_one", "--first", "2", "--resume", "found.jsonl", cwd=tmp_path
        )
        assert refused.code == 2
        assert file.read_text() == content


def test_the_table_has_a_row_for_each_planted_bug() -> None:
    """A row has the name, what the bug breaks, how many seeds were run, what they have, and the checker."""
    rows = [
        MutantResult(name, bug.layer, bug.story, bug.reach.name, True, 1, 1.0, 1, "durability", "")
        for name, bug in MUTANTS.items()
    ]
    head, rule, *printed = markdown(rows).splitlines()
    assert head.count("|") == rule.count("|") == 6
    assert printed == [f"| `{name}` | {bug.story} | 1 | {bug.reach.name} | durability |" for name, bug in MUTANTS.items()]


def test_the_command_refuses_a_name_that_no_mutant_has(tmp_path: Path) -> None:
    refused = called("chaos", "mutants", "--only", "no_such_bug", "--json", cwd=tmp_path)
    assert refused.code == 2
    assert "no_such_bug" in refused.json["error"]["message"]
