"""Tests that the sample tests in the authoring guide pass."""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Any

import pytest

from cluster.pytest_plugin import Simulate
from cluster.tools.projects.scaffold import Template, project_files
from tests.documents.wasm import example

GUIDE = Path(__file__).parents[2] / "docs" / "authoring"
BLOCK = re.compile(r"^```python\n(.*?)^```", flags=re.MULTILINE | re.DOTALL)
NEW = re.compile(r"^moot new (\w+) --template (\w+)$", flags=re.MULTILINE)
FILE = re.compile(r"# ([\w/]+)\.py\n")


HOOK = """
from dataclasses import replace

from cluster import Before, Command, Document, Record, anyone, field, on


class Job(Record):
    name: str
    euros: float


class Jobs(Document, version=2):
    gate = anyone
    jobs: list[Job] = field.public()

    @on.upgrade(since=1, record=Job)
    def in_euros(self, ctx: Command, before: Before) -> Job:
        return replace(before, euros=before.cents / 100)
"""
"""What versions.md recommends for hooks of records."""


def shown_tests() -> list[tuple[str, str, str]]:
    """(page, name of the test, source of its block)."""
    found = []
    for page in sorted(GUIDE.glob("*.md")):
        for block in BLOCK.findall(page.read_text()):
            found += [
                (page.name, name, block)
                for name in re.findall(r"^def (test_\w+)\((?:simulate: Simulate)?\)", block, flags=re.MULTILINE)
            ]
    return found


def files_of(page: Path, folder: Path) -> list[Path]:
    """The files of a page: blocks that begin with a file name, and the document types that its `moot new` creates."""
    written = []
    for block in BLOCK.findall(page.read_text()):
        if (name := FILE.match(block)) is not None:
            written.append(folder / f"{name[1]}.py")
            written[-1].parent.mkdir(exist_ok=True)
            written[-1].write_text(block)
    for project, template in NEW.findall(page.read_text()):
        if template == Template.PARTY:  # it has no Python
            continue
        path, content = next(iter(project_files(project, Template(template)).items()))
        written.append(folder / path)
        written[-1].parent.mkdir(exist_ok=True)
        written[-1].write_bytes(content)
    return written


def module_of(file: Path, folder: Path) -> str:
    """The name under which a test imports a file."""
    return ".".join(file.relative_to(folder).with_suffix("").parts).removesuffix(".__init__")


def test_the_guide_shows_tests() -> None:
    assert shown_tests()


@pytest.mark.slow
@pytest.mark.parametrize(("page", "name", "source"), shown_tests())
def test_shown_test_passes(page: str, name: str, source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if page == "wasm.md":
        pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")
        example.write(tmp_path / "auction")
    modules = [module_of(file, tmp_path) for file in files_of(GUIDE / page, tmp_path)]
    monkeypatch.syspath_prepend(tmp_path)
    for name_of_module in modules:
        monkeypatch.delitem(sys.modules, name_of_module, raising=False)
    module: dict[str, Any] = {"__name__": f"guide_{page.partition('.')[0]}"}
    exec(compile(source, page, "exec"), module)
    given = [Simulate(0, tmp_path)] if module[name].__code__.co_argcount else []
    module[name](*given)
    for name_of_module in modules:
        sys.modules.pop(name_of_module, None)  # what `monkeypatch` deletes comes back


def document_types(folder: Path) -> list[Path]:
    """All document types of the guide. tests/tools/stubs checks their types."""
    files = [file for page in sorted(GUIDE.glob("*.md")) for file in files_of(page, folder)]
    assert files
    (folder / "hook_with_replace.py").write_text(HOOK)
    return [*files, folder / "hook_with_replace.py"]
