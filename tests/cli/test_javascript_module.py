"""Tests for the fallback to a component when JavaScript cannot be linked into one module.

test_wasm.py covers the normal case.
"""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.tools.projects import javascript_module
from tests.documents.wasm.auctions import PUPPET, as_component, compiled

COPY = ("-c", "import shutil, sys; shutil.copy(*sys.argv[1:])")
"""Stands for the compiler."""


def test_a_component_with_an_unexpected_layout_is_left_unchanged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    source, module = tmp_path / "a.js", tmp_path / "a.wasm"
    source.write_bytes(compiled(as_component(PUPPET)))
    monkeypatch.setattr(sys, "argv", ["", "wasm-merge", "wasm-opt", sys.executable, *COPY, str(source), str(module)])
    assert javascript_module.main() == 0
    assert module.read_bytes() == source.read_bytes()
    assert "no core module for memory" in capsys.readouterr().err


def test_errors_of_the_compiler_are_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", ["", "wasm-merge", "wasm-opt", sys.executable, "-c", "raise SystemExit(3)"])
    assert javascript_module.main() == 3
