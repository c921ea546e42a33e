"""Tests that the chaos tests in the authoring guide run under pytest as printed."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.chaos.authored.guide_code import BANK, GUIDE, SALE, TRANSFERS
from tests.cli.terminal import environment
from tests.project.code_blocks import blocks

pytestmark = pytest.mark.slow


def run_pytest(folder: Path, test: str, *options: str, bank: str = BANK) -> tuple[int, str]:
    """Exit code and output of pytest on one test file."""
    (folder / "bank.py").write_text(bank)
    (folder / "test_bank.py").write_text(test)
    command = [sys.executable, "-m", "pytest", "-p", "cluster.pytest_plugin", "-p", "no:cacheprovider", *options]
    done = subprocess.run(command, cwd=folder, env=environment(), capture_output=True, text=True, timeout=90, check=False)
    return done.returncode, done.stdout + done.stderr


def report_in(output: str) -> str:
    """The report of a failed chaos test, without pytest's margin and its explanation of the assertion."""
    _, _, report = output.partition("chaos(Transfers)\n")
    return "".join(re.findall(r"^E {7}(?! \+)(.*\n)", report, re.MULTILINE))


def shape(report: str) -> str:
    """A report without what depends on the seed."""
    return re.sub(r" *\d+|\w+@test", "#", report)


@pytest.mark.extended
def test_all_files_run_as_printed_and_exercise_their_documents(tmp_path: Path) -> None:
    code, said = run_pytest(tmp_path, f"{TRANSFERS}\n{SALE}", "--chaos-seeds", "1")
    assert (code, "2 passed" in said) == (0, True), said
    assert "money_is_conserved ran" in said
    assert "never" not in said


def test_a_lost_deposit_is_reported_as_printed_and_can_be_replayed(tmp_path: Path) -> None:
    broken = BANK.replace(', on_missing="create"', "")
    code, said = run_pytest(tmp_path, TRANSFERS, bank=broken)
    assert code == 1
    assert "simulation.py" not in said, "only the author's own lines are shown"

    report = report_in(said)
    (printed,) = (block for block in blocks(GUIDE, "") if "FAILED" in block)
    first, last = printed.split("...\n")
    assert shape(report).startswith(shape(f"AssertionError: {first}"))
    assert shape(report).endswith(shape(last))

    _, _, *arguments = shlex.split(report.splitlines()[-1])
    _, repeated = run_pytest(tmp_path, TRANSFERS, *arguments, bank=broken)
    assert report_in(repeated) == report


def test_conservation_fails_as_an_invariant_of_correct_code(tmp_path: Path) -> None:
    _, said = run_pytest(tmp_path, TRANSFERS.replace("@settled", "@invariant"))
    assert "FAILED  money_is_conserved: " in said
