"""Tests that `moot dev` serves and reloads all spaces that a project lists."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from cluster.cli.project.module_builder import ModuleBuilder
from cluster.tools.devserver.development_node import DevelopmentNode
from tests.documents.typescript.project import needs_node, project, with_packages
from tests.tools.devserver.projects import add, save

COUNTER = """
import { anyone, document, int } from "moot-client/document";
import { STEP } from "../step";
export const counter = document({ gate: anyone, state: { count: int.default(0) } });
export const add = counter.message({ returns: int, run: (doc) => (doc.count += STEP) });
"""


def node_of(folder: Path, spaces: object) -> DevelopmentNode:
    save(folder / "lobby.py", "Lobby")
    (folder / "pyproject.toml").write_text(f'[tool.moot]\ndocument = "lobby.py"\nspaces = {json.dumps(spaces)}\n')
    return DevelopmentNode(folder, lambda: 1_800_000_000_000, seed=1)


@needs_node
@pytest.mark.slow
def test_spaces_in_both_languages_are_reloaded_and_keep_their_documents(tmp_path: Path) -> None:
    project(with_packages(tmp_path), "scores", COUNTER)
    node = node_of(tmp_path, ["scores"])
    with ModuleBuilder(node, print) as builder:
        for step, counts in (("1", (1, 1)), ("", (2, 2)), ("10", (3, 12))):
            (tmp_path / "step.ts").write_text(f"export const STEP = {step};")
            assert builder.look_at_files(wait=True)
            assert ("step.ts:1:" in node.findings) == (not step)
            assert (add(node, "lobby"), add(node, "scores")) == counts
        assert not builder.look_at_files(wait=True)


@pytest.mark.parametrize(
    ("spaces", "finding"),
    [
        ("scores", "must be a list of paths"),
        ([1], "must be a list of paths"),
        *(([name], "not a file or directory inside the project") for name in ("none.py", "", ".", "..", "/")),
        (["copy.py"], "the space lobby is defined twice"),
    ],
)
def test_an_invalid_list_deploys_nothing(tmp_path: Path, spaces: object, finding: str) -> None:
    save(tmp_path / "copy.py", "Lobby")
    node = node_of(tmp_path, spaces)
    with ModuleBuilder(node, print) as builder:
        builder.look_at_files(wait=True)
    assert finding in node.findings
    assert node.saves == 0
