"""Tests that `moot wasm build` builds the projects of `moot new --lang`, and that `moot wasm check` reports errors."""

from __future__ import annotations

import json
import sys
from importlib import resources
from pathlib import Path

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.cli.project import wasm
from cluster.cli.project.module_builder import ModuleBuilder
from cluster.documents.wasm.engine.binary import COMPONENT
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.projects import compilers
from cluster.tools.projects.scaffold import GUESTS, TEMPLATES, Language
from tests.cli.terminal import called, finished
from tests.documents.wasm import example

pytestmark = pytest.mark.slow

COMPILER = """
import pathlib, sys
source, _, module = sys.argv[-3:]
text = pathlib.Path(source).read_bytes()
if not text.startswith(b"\\0asm"):
    sys.exit(f"{source}:1: this is no module")
pathlib.Path(module).write_bytes(text)
"""
"""Stands for ziglang. Its language is WebAssembly itself."""


def made(folder: Path, lang: Language) -> Path:
    assert called("new", "tally", "--lang", lang, cwd=folder).code == 0
    return folder / "tally"


@pytest.fixture
def tally(tmp_path: Path) -> Path:
    assert called("wasm", "new", "tally", cwd=tmp_path).code == 0
    return tmp_path / "tally"


def install(monkeypatch: pytest.MonkeyPatch, *programs: str) -> None:
    """Let only these programs be found, and no package with a compiler."""
    monkeypatch.setattr(compilers, "find_spec", lambda name: None)
    monkeypatch.setattr(compilers.shutil, "which", lambda name, path="": name if name in programs else None)


@pytest.mark.parametrize("lang", list(GUESTS))
@pytest.mark.extended
def test_a_document_is_built_and_checked(tmp_path: Path, lang: Language) -> None:
    tally = made(tmp_path, lang)
    source = tally / f"tally{GUESTS[lang].suffix}"
    example.require_compiler(tally, source.suffix)
    (tally / "tally.wasm").unlink(missing_ok=True)
    built = called("wasm", "build", cwd=tally)
    assert built.code == 0, built.err
    assert built.out.splitlines()[0].endswith("tally.wasm"), "the command is told"
    assert "Tally, version 1: can be deployed" in built.out
    assert (tally / "tally.wasm").read_bytes().startswith(COMPONENT) is (lang is Language.PYTHON_WASM), "JavaScript is joined"
    if GUESTS[lang].install:  # others come with a module, and test_new.py runs their tests
        assert "2 passed" in finished(tally, "-P", "-m", "pytest", "-p", "cluster.pytest_plugin")


def test_the_python_guest_library_does_not_hide_the_package_from_pytest(tmp_path: Path) -> None:
    """Both are named `moot`. With -P, Python finds modules as the `pytest` command does."""
    tally = made(tmp_path, Language.PYTHON_WASM)
    assert "import_alias.py" in finished(tally, "-P", "-m", "pytest", "-p", "cluster.pytest_plugin", "-VV")


def test_errors_of_the_compiler_are_a_failure(tally: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wasm, "build_command", lambda source, module: [sys.executable, "-c", "raise SystemExit(1)"])
    refused = called("wasm", "build", cwd=tally)
    assert refused.code == 2
    assert "the build of tally.c failed" in refused.err


@pytest.mark.parametrize(
    ("programs", "begin"), [(["zig", "clang", "wasm-ld"], ["zig", "cc"]), (["clang", "wasm-ld"], ["clang", "--target=wasm32"])]
)
def test_the_installed_compiler_is_used(monkeypatch: pytest.MonkeyPatch, programs: list[str], begin: list[str]) -> None:
    install(monkeypatch, *programs)
    assert compilers.build_command(Path("a.c"), Path("a.wasm"))[:2] == begin


@pytest.mark.parametrize(
    ("lang", "install_it"),
    [
        (Language.C, "pip install ziglang"),
        (Language.ASSEMBLYSCRIPT, "npm install assemblyscript"),
        (Language.RUST, "rustup target add"),
        (Language.JAVASCRIPT, "npm install componentize-qjs"),
        (Language.PYTHON_WASM, "pip install componentize-py==0.25.1"),
    ],
)
def test_a_missing_compiler_is_reported_with_what_to_install(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lang: Language, install_it: str
) -> None:
    install(monkeypatch, "clang")  # without its linker
    refused = called("wasm", "build", cwd=made(tmp_path, lang))
    assert refused.code == 2
    assert "no compiler for" in refused.err
    assert install_it in refused.err


@pytest.mark.parametrize(("module", "code"), [("tally.c", 2), ("", 2), (5, 4), (None, 4)])
def test_a_manifest_that_names_no_module_builds_nothing(tally: Path, module: object, code: int) -> None:
    manifest = tally / "document.json"
    manifest.write_text(json.dumps(json.loads(manifest.read_text()) | {"module": module}))
    before = {path: path.read_bytes() for path in tally.iterdir() if path.is_file()}
    assert called("wasm", "build", cwd=tally).code == code
    assert {path: path.read_bytes() for path in tally.iterdir() if path.is_file()} == before


def test_check_reports_the_line_of_an_error(tally: Path) -> None:
    assert called("wasm", "check", "--json", cwd=tally).json == {"document": "Tally", "version": 1}
    manifest = tally / "document.json"
    manifest.write_text(manifest.read_text().replace('"type": "int"', '"type": "number"'))
    refused = called("wasm", "check", cwd=tally)
    assert refused.code == 4
    assert "document.json:6: manifest: fields.total: number is not a known type" in refused.err
    assert "document.json:10: manifest: messages.add: number is not a known type" in refused.err


def test_a_module_that_does_not_fit_is_refused(tally: Path) -> None:
    (tally / "tally.wasm").write_bytes(b"\0asm\1\0\0\0")
    refused = called("wasm", "check", cwd=tally)
    assert refused.code == 4
    assert "tally.wasm:1: module: the module must export memory" in refused.err


def test_folders_without_a_source_or_a_manifest_are_refused(tally: Path) -> None:
    (tally / "tally.c").unlink()
    assert "tally.wasm has no source" in called("wasm", "build", cwd=tally).err
    for name in ("build", "check"):
        refused = called("wasm", name, "tests", cwd=tally)
        assert refused.code == 2
        assert "there is no tests/document.json" in refused.err


def test_moot_dev_rebuilds_on_save(tally: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "ziglang").mkdir()
    (tmp_path / "ziglang" / "__main__.py").write_text(COMPILER)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    node, told = DevelopmentNode(tally, lambda: 1_800_000_000_000, seed=1), list[str]()
    with ModuleBuilder(node, told.append) as builder:
        assert builder.look_at_files(wait=True)
        assert (node.saves, node.findings, told) == (1, "", []), "a new project comes with its module"
        (tally / "tally.c").write_text("int")
        assert not builder.look_at_files(), "the compiler is at work"
        assert builder.look_at_files(wait=True)
        assert (node.saves, "tally.c:1: this is no module" in node.findings) == (1, True)
        assert not builder.look_at_files(), "it is not built again"
        (tally / "tally.c").write_bytes(resources.files(TEMPLATES).joinpath("wasm/counter.rs.wasm").read_bytes())
        assert builder.look_at_files(wait=True)
        assert (node.saves, node.findings, told) == (2, "", ["building tally.c"] * 2)
