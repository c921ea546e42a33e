"""Tests for TypeScript projects whose files were modified by editors, backups and other operating systems."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from cluster.cli.project.module_builder import ModuleBuilder
from cluster.documents.typescript.building import build
from cluster.errors import InvalidBundle
from cluster.tools.devserver.development_node import DevelopmentNode
from tests.documents.typescript.project import DOCUMENTS, needs_node, project, with_packages

pytestmark = needs_node
pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")


def test_files_are_read_as_editors_save_them_or_reported_by_name(tmp_path: Path) -> None:
    made = project(with_packages(tmp_path), "saved", "// Grüße\n" + (DOCUMENTS / "auction.ts").read_text())
    (made / "package.json").write_text((made / "package.json").read_text(), "utf-8-sig")
    (made / "static").mkdir()
    (made / "static" / "._page.ts").write_bytes(b"\0\5\26\7")
    build(made)
    text = (made / "saved.ts").read_text()
    for content, told in {
        text.encode("cp1252"): r"saved\.ts is not valid UTF-8",
        text.encode("utf-16"): r"saved\.ts is not valid UTF-8",
        b"": r"\Aa document's file must export exactly one document\(\), but this one exports 0\Z",
    }.items():
        (made / "saved.ts").write_bytes(content)
        with pytest.raises(InvalidBundle, match=told):
            build(made)
    (made / "saved.ts").write_text(text)
    shutil.rmtree(made / "build")
    (made / "build").touch()
    with pytest.raises(InvalidBundle, match=r"\Athe build must .* write to its build/ directory: E[^\n]*\Z"):
        build(made)


def test_moot_dev_builds_a_file_that_is_older_than_the_last_build_beside_a_lock_of_emacs(tmp_path: Path) -> None:
    made = project(with_packages(tmp_path), "older", (DOCUMENTS / "auction.ts").read_text())
    build(made)
    (made / "older.ts").write_text("const back = ;")
    (made / ".#older.ts").symlink_to("ann@laptop.7")
    for file in ("older.ts", "package.json"):
        os.utime(made / file, (0, 0))
    node = DevelopmentNode(made, lambda: 1_800_000_000_000, seed=1)
    with ModuleBuilder(node, print) as builder:
        builder.look_at_files(wait=True)
    assert "older.ts:1:" in node.findings


def test_extensions_may_be_in_upper_case(tmp_path: Path) -> None:
    made = project(with_packages(tmp_path), "BOOK", (DOCUMENTS / "auction.ts").read_text())
    build(made)
    manifest = (made / "build" / "document.json").read_text()
    (made / "BOOK.ts").rename(made / "BOOK.TS")
    (made / "package.json").write_text('{"type": "module", "moot": {"document": "BOOK.TS"}}')
    (made / "static").mkdir()
    (made / "static" / "PAGE.TS").write_text("console.log(1 as number);")
    build(made)
    assert (made / "build" / "document.json").read_text() == manifest
    assert sorted(os.listdir(made / "build" / "static")) == ["PAGE.js", "PAGE.js.map"]
