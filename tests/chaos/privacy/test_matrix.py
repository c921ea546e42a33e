"""Tests for the privacy matrix: hidden values never affect a viewer of a generated class, and leaks are detected."""

from __future__ import annotations

import pytest

from chaos.mutants.privacy import MUTANTS
from chaos.privacy.actions import ACTIONS
from chaos.privacy.cases import Case
from chaos.privacy.matrix import Matrix
from chaos.privacy.model import SHORT, visible
from tests.seeds import first_seed

CASE = Case.parse("list/record policy/plain/answer/hidden write/live")


@pytest.mark.extended
def test_no_pair_leaks_hidden_values() -> None:
    matrix = Matrix(first_seed())
    matrix.run_cover(every_episode=False)
    assert not matrix.failures, f"moot chaos privacy --seed {matrix.seed} --quick\n{matrix.failures[0]}"
    assert {shape: reason for shape, reason in matrix.refused.items() if not shape.doubtful} == {}
    assert matrix.unreached == []


@pytest.mark.slow
@pytest.mark.parametrize("case", sorted({mutant.case for mutant in MUTANTS}))
def test_the_case_of_a_known_leak_passes(case: str) -> None:
    """These cases detect the mutants that reintroduce former leaks."""
    matrix = Matrix(first_seed())
    matrix.run_named(case)
    assert not matrix.failures, f"moot chaos privacy --seed {matrix.seed} --case '{case}'\n{matrix.failures[0]}"
    assert {shape: reason for shape, reason in matrix.refused.items() if not shape.doubtful} == {}


def test_the_model_hides_what_no_committed_position_shows() -> None:
    opening = {(0, 1), (0, 2)}
    assert visible(ACTIONS["write and erase while hidden"].commands, private=False) == opening
    assert visible(ACTIONS["copy, then blank"].commands, private=False) == opening
    assert visible([["hide"], ["write"], ["show"]], private=False) == {(1, 0)}
    assert visible([["show", "draft"], ["move"], ["amend", "refuse"]], private=False) == {(0, 1)}
    assert visible([["show", "label", "write"]], private=True) == {(0, 1)}


@pytest.mark.slow
def test_overwriting_a_private_tally_in_an_export_is_not_reported_as_a_leak() -> None:
    case = Case.parse("tally/private in record/plain/export/write and wipe while hidden/out of credit")
    matrix = Matrix(285796042276)
    matrix.run_class(case.shape, [case])
    assert (matrix.episodes, matrix.failures) == (1, [])


@pytest.mark.slow
@pytest.mark.parametrize("rule", ["private in record", "record policy"])
def test_a_linked_tally_changes_in_both_worlds_or_in_neither(rule: str) -> None:
    case = Case.parse(f"tally/{rule}/plain/export/hidden write/live")
    for seed in range(200):
        changes = set()
        for script in case.scripts(seed)[:2]:
            opening, _, written, added = (len(steps[-1].value) for steps in script)
            changes.add((written != opening, written + added != opening))
        assert len(changes) == 1, seed


@pytest.mark.parametrize("shape", ["private in record/plain/aggregate", "private field/plain/export"])
def test_a_tally_that_no_link_carries_may_change_in_one_world_only(shape: str) -> None:
    scripts = Case.parse(f"tally/{shape}/hidden write/live").scripts(1)
    first, second = ({len(step.value) for steps in script for step in steps if step.name == "write"} for script in scripts[:2])
    assert (first, len(second)) == ({SHORT}, 2)


def test_a_class_that_shows_nothing_fails_its_control(monkeypatch: pytest.MonkeyPatch) -> None:
    scripts = CASE.scripts(1)
    monkeypatch.setattr(Case, "scripts", lambda case, seed: scripts._replace(control=scripts.first))
    matrix = Matrix(1)
    matrix.run_class(CASE.shape, [CASE])
    assert [failure.checker for failure in matrix.failures] == ["controls"]


@pytest.mark.slow
def test_a_circumstance_counts_only_if_the_product_took_its_path() -> None:
    pair = (("action", "hidden write"), ("circumstance", "crowd"))
    matrix = Matrix(1)
    for exit, forms_groups in (("presence", False), ("read", True)):
        case = Case.parse(f"field/field policy/plain/{exit}/hidden write/crowd")
        matrix.run_class(case.shape, [case])
        assert (pair not in matrix.unreached) is forms_groups


@pytest.mark.slow
def test_a_late_link_meets_a_source_with_outdated_code() -> None:
    matrix = Matrix(1)
    matrix.run_named("field/field policy/plain/export/hidden write/late link")
    assert (("action", "hidden write"), ("circumstance", "late link")) in matrix.reached
