"""Tests for the output and exit codes of `moot chaos privacy`."""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.mutants.runner import MUTANTS
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called

pytestmark = pytest.mark.slow


def test_a_leak_is_reported_with_the_command_that_repeats_it(tmp_path: Path) -> None:
    bug = MUTANTS["addition_tells_the_sum"]
    arguments = ("chaos", "privacy", "--case", bug.case, "--json")
    passed = called(*arguments, cwd=tmp_path)
    assert passed.code == Exit.DONE
    assert passed.json == {"classes": 1, "episodes": 1, "refused": {}, "unreached": [], "failures": []}
    with bug.planted():
        failed = called(*arguments, cwd=tmp_path)
    assert failed.code == Exit.NO
    assert [failure["checker"] for failure in failed.json["failures"]] == ["noninterference"]
    assert bug.replay_command(1) in failed.err


def test_an_unknown_case_is_wrong_usage(tmp_path: Path) -> None:
    assert called("chaos", "privacy", "--case", "field/gate", cwd=tmp_path).code == 2
