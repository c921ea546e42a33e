"""Tests that each test belongs to exactly one tier."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.nested import ROOT, Project
from tests.harness.tiers import SLOW_DIRECTORIES

MIXED = """
import pytest
from tests.seeds import tiered

def test_plain(): pass

@pytest.mark.slow
def test_marked(): pass

@pytest.mark.extended
def test_extended(): pass

@pytest.mark.parametrize("case", tiered("ab"))
def test_case(case): pass
"""


@pytest.fixture
def project(tmp_path: Path) -> Project:
    project = Project(tmp_path)
    project.write("tests/test_mixed.py", MIXED)
    project.write(f"{SLOW_DIRECTORIES[0]}/test_inside.py", "def test_inside(): pass")
    return project


def test_the_slow_directories_exist() -> None:
    assert [name for name in SLOW_DIRECTORIES if not (ROOT / name).is_dir()] == []


@pytest.mark.extended
@pytest.mark.parametrize(
    ("tier", "tests"),
    [
        ("fast", {"test_plain", "test_case[a]"}),
        ("slow", {"test_marked", "test_case[b]", "test_inside"}),
        ("extended", {"test_extended"}),
    ],
)
def test_a_tier_runs_only_its_own_tests(project: Project, tier: str, tests: set[str]) -> None:
    assert project.pytest(f"--tier={tier}").returncode == pytest.ExitCode.OK
    assert project.results().keys() == tests


@pytest.mark.extended
@pytest.mark.parametrize("marks", ["pytest.mark.slow", "[\n    pytest.mark.timeout(9),\n    pytest.mark.slow,\n]"])
def test_the_fast_tier_does_not_import_a_slow_file(project: Project, marks: str) -> None:
    project.write("tests/test_all_slow.py", f"import pytest\n\npytestmark = {marks}\nraise ImportError")
    assert project.pytest("--tier=fast").returncode == pytest.ExitCode.OK


@pytest.mark.extended
def test_a_slow_test_that_the_slow_tier_would_miss_fails_in_the_fast_tier(project: Project) -> None:
    project.write("tests/test_hidden.py", "from pytest import mark as m\n\n@m.slow\ndef test_hidden(): pass")
    assert project.pytest("--tier=fast").returncode == pytest.ExitCode.TESTS_FAILED
    assert "the slow tier would miss this test" in project.results()["test_hidden"]


@pytest.mark.slow
@pytest.mark.extended
def test_the_fast_tier_fails_with_a_hint_if_only_slow_tests_are_selected(project: Project) -> None:
    done = project.pytest("--tier=fast", "--numprocesses=1", SLOW_DIRECTORIES[0])
    assert done.returncode == pytest.ExitCode.NO_TESTS_COLLECTED
    assert "make test-all" in done.stdout
