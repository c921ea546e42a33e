"""Tests that the sample tests in the authoring guide pass."""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Any

import pytest

from cluster.pytest_plugin import Simulate
from tests.simulate.guide_documents import BLOCK, GUIDE, files_of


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


def module_of(file: Path, folder: Path) -> str:
    """The name under which a test imports a file."""
    return ".".join(file.relative_to(folder).with_suffix("").parts).removesuffix(".__init__")


def test_the_guide_shows_tests() -> None:
    assert shown_tests()


@pytest.mark.slow
@pytest.mark.parametrize(("page", "name", "source"), shown_tests())
def test_shown_test_passes(page: str, name: str, source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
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
