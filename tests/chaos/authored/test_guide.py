"""Tests that the chaos tests in the authoring guide run under pytest as printed."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.chaos.authored.guide_code import printed
from tests.cli.terminal import environment

pytestmark = pytest.mark.slow


def run_pytest(folder: Path, source: str, *options: str) -> tuple[int, str]:
    """Exit code and output of pytest on one test file."""
    (folder / "test_cards.py").write_text(source)
    command = [sys.executable, "-m", "pytest", "-p", "cluster.pytest_plugin", "-p", "no:cacheprovider", *options]
    done = subprocess.run(command, cwd=folder, env=environment(), capture_output=True, text=True, timeout=90, check=False)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.extended
def test_all_files_run_as_printed(tmp_path: Path) -> None:
    code, said = run_pytest(tmp_path, "\n".join(printed()), "--chaos-seeds", "1")
    assert (code, "2 passed" in said) == (0, True), said


def test_a_failure_reports_what_happened_and_how_to_reproduce_it(tmp_path: Path) -> None:
    wrong = printed()[0].replace("assert len(cards) == len(set(cards))", "assert len(cards) < 51")
    code, said = run_pytest(tmp_path, wrong)
    assert code == 1
    assert "no_card_is_dealt_twice: " in said
    assert "bob@test deal() -> done" in said
    again = re.search(r"pytest 'test_cards.py::test_cards' (--moot-seed \d+ --chaos-seeds 1)", said)
    assert again is not None
    assert "simulation.py" not in said, "only the author's own lines are shown"

    _, repeated = run_pytest(tmp_path, wrong, *again[1].split())
    told = re.compile(r"^E  .*$", flags=re.MULTILINE)
    assert told.findall(repeated) == told.findall(said)
