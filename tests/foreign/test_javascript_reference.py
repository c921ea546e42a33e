"""Tests that docs/authoring/javascript-client.md is up to date, and describes everything that the npm package exports."""

from __future__ import annotations

import re
import shutil

import pytest

from docs.generators.javascript import HERE, Item, exports, page
from tests.foreign import packages
from tests.project.code_blocks import ROOT

PAGE = ROOT / "docs" / "authoring" / "javascript-client.md"
NODE_MISSING = "Node.js and npm are not installed; the TypeScript compiler reads the declarations"

pytestmark = pytest.mark.skipif(not (shutil.which("node") and shutil.which("npm")), reason=NODE_MISSING)


@pytest.fixture(scope="module")
def exported() -> dict[str, list[Item]]:
    packages.install(HERE)
    return exports()


def test_the_page_is_up_to_date(exported: dict[str, list[Item]]) -> None:
    assert PAGE.read_text() == page(exported), "regenerate it: make pages"


def test_every_entry_point_has_a_section(exported: dict[str, list[Item]]) -> None:
    assert set(re.findall(r"^## (.+)", PAGE.read_text(), re.MULTILINE)) == set(exported)


def test_every_export_and_every_member_of_the_client_has_a_doc_comment(exported: dict[str, list[Item]]) -> None:
    items = [item for entry in exported.values() for item in entry]
    items += [member for item in exported["moot-client"] for member in item.members]
    assert [item.name for item in items if not item.paragraphs] == []
