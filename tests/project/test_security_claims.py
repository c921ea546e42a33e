"""Tests that every security claim in the table of tests/README.md names existing tests."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
SECTION = (TESTS / "README.md").read_text().partition("## Security claims")[2].partition("\n## ")[0]
ROWS = re.findall(r"^\| (.+?) \| (.+) \|$", SECTION, re.MULTILINE)[1:]


def test_the_page_has_the_table() -> None:
    assert ROWS


@pytest.mark.parametrize(("claim", "tests"), ROWS)
def test_each_claim_names_tests_that_exist(claim: str, tests: str) -> None:
    named = re.findall(r"`([^`]+)::([^`]+)`", tests)
    assert named, f"{claim!r} names no test as `path::name`"
    for path, name in named:
        written = ast.walk(ast.parse((TESTS / path).read_text()))
        assert name in [each.name for each in written if isinstance(each, (ast.FunctionDef, ast.AsyncFunctionDef))], path
