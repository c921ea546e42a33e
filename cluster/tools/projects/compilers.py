"""Chooses the command that compiles a source file to a WebAssembly module. Compilers are located, never installed."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from importlib.resources import files
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.import_alias import PACKAGE

SUFFIXES: Final = (".c", ".ts", ".rs", ".js", ".py")
"""The suffixes of supported source files."""
INSTALL_JAVASCRIPT: Final = "npm install componentize-qjs binaryen"
INSTALL_PYTHON: Final = "pip install componentize-py==0.25.1"
"""Version 0.26 no longer finds exports by class name, which the copy of `moot.py` in each project relies on."""
STACK_BYTES: Final = 64 * 1024
MEMORY_BYTES: Final = 256 * 1024
"""The initial memory of a module. It should suffice for most calls, because an instance whose memory has grown is not reused.

It should not be larger, because every call scans all of it.
"""
_RUST_TARGET: Final = "wasm32-unknown-unknown"
_WIT: Final = files("cluster.documents.wasm.engine") / "moot.wit"
"""The interface that a component exports."""


def source_of(module: Path) -> Path:
    """Return the source file of a module. Raises WrongUsage if there is none."""
    if module.suffix.lower() != ".wasm":
        raise WrongUsage(f"the module in document.json must be a .wasm file, not {module.name!r}", state="nothing was built")
    sources = [module.with_suffix(suffix) for suffix in SUFFIXES]
    found = [source for source in sources if source.is_file()]
    if not found:
        for source in sources:  # compilers choose the language by the extension, and take .C for C++
            if (upper := source.with_suffix(source.suffix.upper())).is_file():
                raise WrongUsage(f"{upper} has an upper-case extension: rename it to {source.name}", state="nothing was built")
        raise WrongUsage(
            f"{module.name} has no source: there is no {' and no '.join(map(str, sources))}",
            state="nothing was built",
            next_step="build modules of other languages yourself, then run moot wasm check",
        )
    return found[0]


def build_command(source: Path, module: Path) -> list[str]:
    """Return the command that builds a module. Raises WrongUsage if no compiler is installed."""
    if source.suffix == ".ts":
        compiler = _from_npm("asc", source.parent, "AssemblyScript", "npm install assemblyscript")
        options = ["-O", "--runtime", "stub", "--use", "abort=", "--initialMemory", str(MEMORY_BYTES >> 16)]
        return [compiler, *options, str(source), "-o", str(module)]

    if source.suffix == ".js":
        compiler = _from_npm("componentize-qjs", source.parent, "JavaScript", INSTALL_JAVASCRIPT)
        options = ["--stub-wasi", "--sync", "--opt-size", "--wit", str(_WIT), "--module-root", str(source.parent)]
        compile = [compiler, *options, "--js", str(source), "-o", str(module)]
        merge, optimise = (_program_of_npm(program, source.parent) for program in ("wasm-merge", "wasm-opt"))
        if merge is None or optimise is None:
            return compile  # produces a component, which works but makes each call slower
        return [sys.executable, "-P", "-m", f"{PACKAGE}.tools.projects.javascript_module", merge, optimise, *compile]

    if source.suffix == ".py":
        options = ["--wit-path", str(_WIT), "--world", "document", "componentize", "--stub-wasi"]
        return [_componentize_py(), *options, "--python-path", str(source.parent), source.stem, "--output", str(module)]

    if source.suffix == ".rs":
        room = [f"-Clink-arg=-zstack-size={STACK_BYTES}", f"-Clink-arg=--initial-memory={MEMORY_BYTES}"]
        options = ["-Copt-level=s", "-Clto", "-Cpanic=abort", "-Cstrip=symbols", *room]
        return [*_rust(), *options, str(source), "-o", str(module)]

    room = [f"-Wl,-z,stack-size={STACK_BYTES}", f"-Wl,--initial-memory={MEMORY_BYTES}"]
    return [*_c_compiler(), "-O2", "-s", "-nostdlib", "-Wl,--no-entry", *room, str(source), "-o", str(module)]


def typescript_packages(folder: Path) -> list[Path]:
    """Return the directories of the packages that build TypeScript documents. Raises WrongUsage if one is not installed."""
    install = "npm install esbuild acorn"
    packages = [Path(_from_npm(name, folder, "TypeScript", install)).resolve().parent.parent for name in ("esbuild", "acorn")]
    if not all((package / "package.json").is_file() for package in packages):  # system packages install only the executable
        raise _missing("TypeScript", install)
    return packages


def _c_compiler() -> list[str]:
    if find_spec("ziglang"):
        return [sys.executable, "-m", "ziglang", "cc", "-target", "wasm32-freestanding"]
    if shutil.which("zig"):
        return ["zig", "cc", "-target", "wasm32-freestanding"]
    if shutil.which("clang") and shutil.which("wasm-ld"):
        # Without -fno-builtin, clang emits calls to memcpy, but there is no C library. --stack-first makes a stack overflow
        # trap instead of corrupting data.
        return ["clang", "--target=wasm32", "-fno-builtin", "-Wl,--stack-first"]
    raise _missing("C", "pip install ziglang, or install clang and lld")


def _from_npm(program: str, folder: Path, language: str, install: str) -> str:
    """Locate an npm executable. Raises WrongUsage if it is not installed."""
    found = _program_of_npm(program, folder)
    if found is None:
        raise _missing(language, install)
    return found


def _program_of_npm(program: str, folder: Path) -> str | None:
    """Find an npm executable in the source directory, the current directory, their ancestors, or on PATH."""
    folders = [each for start in (folder.resolve(), Path.cwd()) for each in (start, *start.parents)]
    candidates = [each / "node_modules" / ".bin" / program for each in folders]
    return next((str(path) for path in candidates if path.is_file()), None) or shutil.which(program)


def _componentize_py() -> str:
    """Find componentize-py in this Python environment, which need not be activated, or on PATH."""
    search_path = os.pathsep.join((str(Path(sys.executable).parent), os.environ.get("PATH", os.defpath)))
    found = shutil.which("componentize-py", path=search_path)
    if found is None:
        raise _missing("Python in a sandbox", INSTALL_PYTHON)
    return found


def _rust() -> list[str]:
    if shutil.which("rustc"):
        asked = ["rustc", "--print=target-libdir", f"--target={_RUST_TARGET}"]
        library = subprocess.run(asked, capture_output=True, text=True, check=False).stdout.strip()
        if library and Path(library).is_dir():  # rustc prints the path even if the target is not installed
            return ["rustc", "--edition=2021", f"--target={_RUST_TARGET}", "--crate-type=cdylib"]
    raise _missing("Rust", f"install Rust with rustup, then: rustup target add {_RUST_TARGET}")


def _missing(language: str, install: str) -> WrongUsage:
    return WrongUsage(f"no compiler for {language} was found", state="nothing was built", next_step=install)
