"""Tests for the TypeScript document library: its types catch mistakes, and its programs behave as documented."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.documents.typescript.project import DOCUMENTS, HERE, build, needs_node, project, with_packages

pytestmark = needs_node


def node(folder: Path, *command: str) -> None:
    done = subprocess.run(["node", *command], cwd=folder, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("config", ["tsconfig.json", "tsconfig.page.json"])
def test_mistakes_are_compile_errors(tmp_path: Path, config: str) -> None:
    """In documents/ each mistake is marked, and a mark without one is an error too."""
    shutil.copytree(DOCUMENTS, tmp_path, dirs_exist_ok=True)
    node(with_packages(tmp_path), "node_modules/typescript/bin/tsc", "-p", config)


def test_programs_keep_the_promises_of_the_library(tmp_path: Path) -> None:
    with_packages(tmp_path)
    for name in ("auction", "club", "shop", "wall", "wrong"):
        assert build(project(tmp_path, name)) == ""
    for file in HERE.glob("*.js"):
        shutil.copy(file, tmp_path)
    node(tmp_path, "--test", *(file.name for file in HERE.glob("*.test.js")))


def test_importing_the_library_changes_no_global(tmp_path: Path) -> None:
    shutil.copy(HERE / "unchanged_globals.mjs", tmp_path)
    node(with_packages(tmp_path), "unchanged_globals.mjs")
