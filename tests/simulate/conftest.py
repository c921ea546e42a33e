"""A fixture that turns source code into modules, which tests import as authors import their files."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType
from zlib import crc32

import pytest

Define = Callable[[str], ModuleType]


@pytest.fixture
def define(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Define]:
    """Writes a source to a module of its own and imports it."""
    names: list[str] = []
    monkeypatch.syspath_prepend(tmp_path)

    def imported(source: str) -> ModuleType:
        names.append(f"source_{crc32(bytes(tmp_path))}_{len(names)}")  # a process loads the same bundle only once
        (tmp_path / f"{names[-1]}.py").write_text(source)
        importlib.invalidate_caches()
        return importlib.import_module(names[-1])

    yield imported
    for name in names:
        sys.modules.pop(name, None)
