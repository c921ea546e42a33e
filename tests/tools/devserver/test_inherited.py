"""Tests for which members the page of `moot dev` attributes to a base class."""

from pathlib import Path

import pytest

from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.loader import BundleLoader
from cluster.tools.devserver.inherited import inherited_members
from tests.documents.typescript.project import build, needs_node, project, with_packages

TESTS = Path(__file__).parents[2]


def inherited_in(path: Path) -> dict[str, list[str]]:
    return inherited_members(BundleLoader().load(from_path(path).encode()).declaration)


@needs_node
@pytest.mark.slow
@pytest.mark.parametrize(
    ("base", "python", "typescript"),
    [("YDocument", "yjs/team_note.py", "provider/team_note.ts"), ("ChatDocument", "ai/chats.py", "chat/chats.ts")],
)
def test_a_typescript_document_inherits_what_its_python_twin_does(
    base: str, python: str, typescript: str, tmp_path: Path
) -> None:
    made = project(with_packages(tmp_path), "main", (TESTS / "editors" / typescript).read_text())
    assert build(made) == ""
    assert inherited_in(made) == {base: inherited_in(TESTS / python)[base]}
