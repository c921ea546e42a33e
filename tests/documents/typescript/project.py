"""Helpers that create TypeScript projects with the locked npm packages and this repository's library."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from cluster.tools.projects.npm_package import NAME, write_package
from tests.foreign import packages

HERE = Path(__file__).parent
DOCUMENTS = HERE / "documents"
LIBRARY = HERE.parents[2] / "cluster" / "documents" / "typescript"
BUILD_TIMEOUT_S = 60

needs_node = pytest.mark.skipif(
    not (shutil.which("node") and shutil.which("npm")), reason="Node.js and npm are not installed; they build TypeScript"
)


def with_packages(folder: Path) -> Path:
    """Make a folder in which everything is installed."""
    packages.install(HERE)
    modules = folder / "node_modules"
    modules.mkdir()
    for installed in (HERE / "node_modules").iterdir():
        (modules / installed.name).symlink_to(installed)
    write_package(modules / NAME)
    return folder


def project(folder: Path, name: str, text: str | None = None) -> Path:
    """Write a project with one document, below a folder with packages. text: if it is none of documents/, which may import each
    other.
    """
    made = folder / name
    made.mkdir()
    if text is None:
        for file in DOCUMENTS.glob("*.ts"):
            shutil.copy(file, made)
    else:
        (made / f"{name}.ts").write_text(text)
    (made / "package.json").write_text(json.dumps({"type": "module", "moot": {"document": f"{name}.ts"}}))
    return made


def build(made: Path) -> str:
    """Build a project. Returns what is wrong."""
    script = made.parent / "node_modules" / NAME / "document" / "build.js"
    done = subprocess.run(["node", script, made], capture_output=True, text=True, timeout=BUILD_TIMEOUT_S)
    assert (done.returncode == 0) is (done.stderr == ""), done.stdout + done.stderr
    return done.stderr
