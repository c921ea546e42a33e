"""Tests that gating runs use fixed seeds and examples, and that `make fuzz` varies them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests import seeds
from tests.harness.nested import Project

RECORDER = """
from hypothesis import given, strategies

@given(strategies.integers(), strategies.text())
def test_records(number, text):
    with open("examples.txt", "a") as file:
        print(number, ascii(text), file=file)
"""


@pytest.fixture(autouse=True)
def _gating_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(seeds.FUZZ_SEED, raising=False)


def test_a_gating_run_has_fixed_seeds() -> None:
    assert seeds.first_seed() == 623_347_348_957
    assert seeds.sample("abcdef", 2) == ["a", "b"]
    assert seeds.stride(8) == 8


def test_all_fixed_seeds_run_and_only_the_first_is_fast() -> None:
    parameters = seeds.seeds([0, 1, 77])
    assert [(*each.values, bool(each.marks)) for each in parameters] == [(0, False), (1, True), (77, True)]


def test_the_cases_that_ci_omits_are_extended() -> None:
    def marks(parameters):
        return [(*each.values, *(mark.name for mark in each.marks)) for each in parameters]

    assert marks(seeds.seeds(seeds.share("abc", 2))) == [("a",), ("b", "slow"), ("c", "slow", "extended")]
    assert marks(seeds.seeds(seeds.thinned("abc", 2))) == [("a",), ("b", "slow", "extended"), ("c", "slow")]
    assert marks(seeds.share([(1, 2)], 0)) == [(1, 2, "slow", "extended")]
    assert seeds.sample("abc", 2, in_full=True) == list("abc")


def test_fuzzing_draws_fresh_seeds_and_reaches_every_case(monkeypatch: pytest.MonkeyPatch) -> None:
    drawn, cases = set(), set()
    for seed in range(20):
        monkeypatch.setenv(seeds.FUZZ_SEED, str(seed))
        drawn.update(each.values for each in seeds.seeds(range(2)))
        cases.update(seeds.share("abcdef", 2))
    assert len(drawn) == 40
    assert cases == set("abcdef")
    assert seeds.stride(8) == 1


@pytest.mark.slow
@pytest.mark.extended
def test_examples_depend_on_the_fuzz_seed_but_not_on_the_environment_or_other_modules(tmp_path: Path) -> None:
    project = Project(tmp_path)
    project.write("test_recorder.py", RECORDER)

    def examples(*arguments: str, **variables: str) -> str:
        project.write("examples.txt", "")
        assert project.pytest(*arguments, **variables).returncode == pytest.ExitCode.OK
        return (tmp_path / "examples.txt").read_text()

    fixed = examples(PYTHONHASHSEED="1")
    assert examples("-p", "cluster.foundation.config", CI="true", PYTHONHASHSEED="2") == fixed
    assert examples(FUZZ_SEED="5") == examples("-p", "cluster.foundation.config", FUZZ_SEED="5", CI="true") != fixed
