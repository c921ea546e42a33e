"""Tests that every guarantee in the table at the end of docs/security.md names existing tests."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
PAGE = TESTS.parent / "docs" / "security.md"
ROWS = re.findall(r"^\| (.+?) \| (.+) \|$", PAGE.read_text().partition("## Claims and their tests")[2], re.MULTILINE)[1:]


def test_the_page_has_the_table() -> None:
    assert ROWS


@pytest.mark.parametrize(("claim", "tests"), ROWS)
def test_each_claim_names_tests_that_exist(claim: str, tests: str) -> None:
    named = re.findall(r"`([^`]+)::([^`]+)`", tests)
    assert named, f"{claim!r} names no test as `path::name`"
    for path, name in named:
        written = ast.walk(ast.parse((TESTS / path).read_text()))
        assert name in [each.name for each in written if isinstance(each, (ast.FunctionDef, ast.AsyncFunctionDef))], path
