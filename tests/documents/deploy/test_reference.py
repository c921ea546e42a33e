"""Tests that the authoring reference documents every importable name and matches the code."""

from __future__ import annotations

from pathlib import Path

from cluster.documents.deploy.allowed_modules import AUTHOR_NAMES
from docs.generators.authoring import GROUPS, page

PAGE = Path(__file__).parents[3] / "docs" / "authoring" / "reference.md"


def test_the_page_is_generated_from_the_docstrings() -> None:
    assert PAGE.read_text() == page(), "write it anew: python -m docs.generators.authoring > docs/authoring/reference.md"


def test_every_name_has_a_section() -> None:
    assert sorted(name for names in GROUPS.values() for name in names) == sorted(AUTHOR_NAMES)
