"""Tests for `moot bench wasm`, which measures the same counter in each language whose module exists or can be built."""

from __future__ import annotations

from pathlib import Path

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents.wasm.engine import settings
from cluster.documents.wasm.guest import PROGRAM_FUEL_PER_STEP
from cluster.tools.projects import compilers
from tests.cli.terminal import called
from tests.documents.typescript.project import needs_node, with_packages


def test_each_language_is_measured_or_listed_with_its_install_hint(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(settings, "caches", settings.caches)  # it is switched off, and later tests need it
    monkeypatch.setattr(compilers.shutil, "which", lambda name, path="": None)
    found = called("bench", "wasm", "--commands", "10", "--json", cwd=tmp_path).json
    python, *compiled = found["languages"].values()
    assert list(found["languages"]) == ["python", "c", "assemblyscript", "rust"]
    assert found["missing"] == {
        "typescript": "npm install esbuild acorn",
        "javascript": "npm install componentize-qjs binaryen",
        "python-wasm": "pip install componentize-py==0.25.1",
    }
    assert python.keys() == {"command_us", "steps", "work_us"}
    assert [lang for lang, row in found["languages"].items() if "work_us" in row] == ["python", "c", "rust"]
    for row in compiled:
        assert row["native_bytes"] > row["module_bytes"] > 0
        assert row["steps"] > python["steps"]
        assert row["command_us"] > 0
        assert row["call_us"] > 0


@needs_node
def test_typescript_is_measured_where_esbuild_is_installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(settings, "caches", settings.caches)
    node = compilers.shutil.which("node")
    monkeypatch.setattr(compilers.shutil, "which", lambda name, path="": node if name == "node" else None)
    row = called("bench", "wasm", "--commands", "10", "--json", cwd=with_packages(tmp_path)).json["languages"]["typescript"]
    assert row["steps"] * PROGRAM_FUEL_PER_STEP > 100_000
    assert row["command_us"] > 0
