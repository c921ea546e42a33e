"""Tests that chaos/mutants/README.md names only existing mutants and tests."""

from __future__ import annotations

import re
from pathlib import Path

from chaos.mutants.runner import MUTANTS

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "chaos" / "mutants" / "README.md").read_text()
TESTING = (ROOT / "tests" / "README.md").read_text()


def test_every_planted_bug_that_the_page_names_exists() -> None:
    named = {name for name in re.findall(r"`([a-z0-9_]+)`", PAGE) if "_" in name}
    assert len(named) > 40
    assert named <= set(MUTANTS), sorted(named - set(MUTANTS))


def test_every_test_that_the_pages_name_exists() -> None:
    found = re.findall(r"`((?:tests|chaos)/[a-z_/]+(?:\.py)?)`", PAGE + TESTING)
    assert len(found) > 15
    for path in found:
        assert (ROOT / path).exists(), path


def test_all_forty_two_findings_have_a_row() -> None:
    findings = PAGE.partition("## Found in other systems")[2]
    rows = [int(number) for number in re.findall(r"^\| (\d+) \|", findings, re.MULTILINE)]
    assert rows == list(range(1, 43))
