"""Tests that docs/authoring/python-workers.md is up to date."""

from docs.generators.workers import page
from tests.project.code_blocks import ROOT


def test_the_page_is_generated_from_the_exports():
    assert (ROOT / "docs" / "authoring" / "python-workers.md").read_text() == page(), "regenerate it: make pages"
