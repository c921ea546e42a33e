"""Tests that docs/authoring/python-client.md covers everything that the Python client exports."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import cluster.client
from docs.generators.client import page

pytestmark = pytest.mark.slow

DOCS = Path(__file__).parents[2] / "docs"
PAGE, ERRORS = DOCS / "authoring" / "python-client.md", DOCS / "errors.md"


def test_the_page_is_generated_from_the_client_exports() -> None:
    assert PAGE.read_text() == page(), "write it anew: python -m docs.generators.client > docs/authoring/python-client.md"


def test_every_exported_name_has_a_section() -> None:
    headings = {line.lstrip("# ") for line in PAGE.read_text().splitlines() if line.startswith("#")}
    errors = re.findall(r"^\| `(\w+)` \|", ERRORS.read_text(), flags=re.MULTILINE)
    assert set(cluster.client.__all__) <= {*headings, *errors}


def test_methods_are_shown_as_they_are_called() -> None:
    shown = page()
    assert "`client.send_nowait(space: str, key: str, channel: str, payload: Payload = None) -> PendingAnswer`" in shown
    assert "`watch.view`" in shown
    assert "issue_checked" not in shown
