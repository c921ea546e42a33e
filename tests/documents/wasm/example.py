"""Example documents in other languages, with their WebAssembly modules.

They include the auction of docs/authoring/wasm.md, library.c and its ports, tictactoe, and the output of `moot new --lang`.

Most tests need no compiler, because small modules are committed, each with a reference to its source. After a change to the
page, a source or a guest library, rebuild them with `python -m tests.documents.wasm.example`, which needs the C, AssemblyScript
and Rust compilers. Modules that embed an interpreter are large, so the tests build them: see `built`.
"""

from __future__ import annotations

import hashlib
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from chaos.bench.wasm import WORK
from cluster.foundation.command_errors import WrongUsage
from cluster.tools.projects.compilers import build_command
from cluster.tools.projects.scaffold import GUESTS
from tests.foreign import packages

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "docs" / "authoring" / "wasm.md"
LIBRARIES = ROOT / "cluster" / "documents" / "wasm" / "engine"
HERE = Path(__file__).parent
TEMPLATES = ROOT / "cluster" / "tools" / "projects" / "templates" / "wasm"
SUFFIXES = {guest.suffix: guest.library for guest in GUESTS.values()}
JAVASCRIPT = HERE / "javascript"
"""Has the packages that build it."""
TICTACTOE = HERE / "tictactoe"
KEPT = [guest.suffix for guest in GUESTS.values() if not guest.install]
SOURCES = [folder / f"{name}{suffix}" for folder, name in ((HERE, "library"), (TEMPLATES, "counter")) for suffix in KEPT]
SOURCES += [TICTACTOE / "tictactoe.c", WORK / "work.c", WORK / "work.rs"]
MODULES = {"auction": HERE / "auction.wasm", **{source.name: source.with_name(f"{source.name}.wasm") for source in SOURCES}}


def block(language: str) -> str:
    """The first block of the page in a language."""
    found = re.search(rf"^```{language}\n(.*?)^```", PAGE.read_text(), flags=re.MULTILINE | re.DOTALL)
    assert found is not None, language
    return found[1]


def source(name: str) -> str:
    """The source of a module."""
    return block("c") if name == "auction" else MODULES[name].with_suffix("").read_text()


def suffix(name: str) -> str:
    """That of a module's source."""
    return Path(name).suffix or ".c"


def library(name: str) -> Path:
    """The guest library that a module has in it."""
    return LIBRARIES / SUFFIXES[suffix(name)]


def module(name: str) -> bytes:
    """A module as it was built."""
    return MODULES[name].read_bytes()


def origin(name: str) -> bytes:
    """A custom section of WebAssembly with the hash of a module's sources."""
    digest = hashlib.blake2b(library(name).read_bytes() + source(name).encode(), digest_size=32).digest()
    body = b"\x06source" + digest
    return bytes((0, len(body))) + body


def write(folder: Path) -> None:
    """Write the folder of the auction, as the page says."""
    folder.mkdir()
    (folder / "document.json").write_text(block("json"))
    (folder / "auction.wasm").write_bytes(module("auction"))


def write_tictactoe(folder: Path, suffix: str) -> None:
    """Write the game of cluster/examples/tictactoe.py in another language."""
    source = TICTACTOE / f"tictactoe{suffix}"
    (folder / "document.json").write_bytes((TICTACTOE / "document.json").read_bytes())
    (folder / "tictactoe.wasm").write_bytes(module(source.name) if suffix in KEPT else built(folder, source, joined=False))


def build(name: str) -> None:
    """Build a module that is kept."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        MODULES[name].write_bytes(made(folder, source(name), suffix(name)) + origin(name))


def made(folder: Path, source: str, suffix: str) -> bytes:
    """Build a module in a folder as `moot wasm build` does."""
    library = LIBRARIES / SUFFIXES[suffix]
    (folder / library.name).write_bytes(library.read_bytes())
    written, module = folder / f"made{suffix}", folder / "made.wasm"
    written.write_text(source)
    subprocess.run(build_command(written, module), check=True, timeout=600, capture_output=True)
    return module.read_bytes()


def built(folder: Path, source: Path, *, joined: bool = True) -> bytes:
    """A module that is too large to be kept. Skips the test where its compiler is not installed."""
    require_compiler(folder, source.suffix, joined=joined)
    return made(folder, source.read_text(), source.suffix)


def require_compiler(folder: Path, suffix: str, *, joined: bool = True) -> None:
    """Like `install_compiler`, but skip the test if there is no compiler. One that was just installed must be found."""
    install_compiler(folder, suffix, joined=joined)
    try:
        build_command(folder / f"made{suffix}", folder / "made.wasm")
    except WrongUsage as missing:
        if suffix == ".js" and shutil.which("npm"):
            raise
        pytest.skip(f"{missing.what}: {missing.next_step}")


def install_compiler(folder: Path, suffix: str, *, joined: bool = True) -> None:
    """Let a build in this folder find the compiler of JavaScript, if npm can bring it. joined: also binaryen. Without it the
    module stays a component, and is built in half the time.
    """
    if suffix == ".js" and shutil.which("npm"):
        packages.install(JAVASCRIPT, timeout_s=500)  # binaryen has 100 MB
        programs = folder / "node_modules" / ".bin"
        programs.mkdir(parents=True)
        for name in ("componentize-qjs", *(("wasm-merge", "wasm-opt") if joined else ())):
            # Node.js takes longer to optimise the code of binaryen than that takes to run.
            node = "node --liftoff-only" if name.startswith("wasm-") else ""
            (programs / name).write_text(f'#!/bin/sh\nexec {node} "{JAVASCRIPT}/node_modules/.bin/{name}" "$@"\n')
            (programs / name).chmod(0o755)


if __name__ == "__main__":
    for each in MODULES:
        build(each)
