"""Tests that every checker of the simulator has a mutant that only it may detect."""

from __future__ import annotations

import re
from pathlib import Path

from chaos.mutants import CATALOGUE
from chaos.mutants.mutant import HARNESS_FAILURES

CHAOS = Path(__file__).parents[2] / "chaos"
CHECKER_NAME = re.compile(r'(?:Violation\(\s*|CHECKER(?:: Final)? = |OperatorClient\(world, .*)"([a-z_ ]+)"')
AUTHORS_MISTAKES = {"create", "deploy"}
"""Verdicts on a document author's chaos test, and not on Moot."""


def test_the_mutants_name_exactly_the_checkers_that_exist() -> None:
    files = [path for folder in ("checkers", "sim", "privacy", "runaways") for path in (CHAOS / folder).rglob("*.py")]
    checkers = {name for path in files for name in CHECKER_NAME.findall(path.read_text())}
    assert {mutant.checker for mutant in CATALOGUE if mutant.checker} == checkers - HARNESS_FAILURES - AUTHORS_MISTAKES
