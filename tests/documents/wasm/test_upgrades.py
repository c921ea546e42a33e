"""Tests for a module's upgrade hook. tests/node/core/test_languages.py changes the language of a document in use."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.errors import InvalidBundle
from cluster.pytest_plugin import Simulate
from tests.documents.wasm.auctions import PUPPET, compiled

TITLE = {"type": "str", "default": "A vase", "visible": "public"}


def written(folder: Path, module: bytes, manifest: dict[str, Any]) -> Path:
    """A document in WebAssembly."""
    folder.mkdir()
    (folder / "document.json").write_text(json.dumps(manifest))
    (folder / "auction.wasm").write_bytes(module)
    return folder


def test_a_module_upgrades_what_does_not_carry_over(simulate: Simulate, tmp_path: Path) -> None:
    sets_euros = json.dumps({"ok": None, "patch": [{"op": "add", "path": "/euros", "value": 1.5}]})
    fields = {"title": TITLE, "answer": {"type": "str", "default": sets_euros}}
    before = {"document": "Auction", "module": "auction.wasm", "gate": "anyone", "fields": fields}
    after = before | {
        "version": 2,
        "construct": {},
        "fields": {"title": TITLE, "euros": {"type": "float", "visible": "public"}},
    }
    auction = simulate(written(tmp_path / "first", compiled(PUPPET), before))
    with pytest.raises(InvalidBundle, match="field euros is new and has no default"):
        auction.deploy(simulate.load(written(tmp_path / "without", compiled(PUPPET), after)))
    hook = {"upgrades": {"1": {"before": ["answer"]}}}
    auction.deploy(simulate.load(written(tmp_path / "second", compiled(PUPPET), after | hook)))
    assert auction.visitor("ann@acme").view() == {"title": "A vase", "euros": 1.5}
    assert auction.errors == []
