"""`moot wasm build`, `check`: documents in WebAssembly. `moot wasm new` is `moot new --lang c`."""

from __future__ import annotations

import json
import shlex
import subprocess
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.output import command, if_json, out, say
from cluster.command_errors import WrongUsage
from cluster.documents.deploy.bundle import MANIFEST, PACKAGE_JSON, document_path, from_path, source_in_typescript
from cluster.documents.deploy.loader import BundleLoader
from cluster.projects.compilers import build_command, source_of
from cluster.text_files import text_of
from cluster.typescript.building import build_command as typescript_command

HERE: Final = Path()
STDERR: Final = 2
"""Where compilers write, because --json promises one JSON value on the standard output."""


Folder = Annotated[Path, typer.Argument(help="The folder with document.json, or its project.", metavar="FOLDER")]


@command
def build(folder: Folder = HERE) -> None:
    """Build the module of a document from its source, and check both module and document.json.

    The source is beside the module, under its name: tally.c for tally.wasm. The command that builds it is printed. A project in
    TypeScript is built as its package.json says; `moot dev` and `moot space deploy` do that by themselves.

    Exit codes: 0 built. 2 there is no source or no compiler, or the compiler found errors. 4 built, but it would be
    refused, and why.

    Example: moot wasm build
    """
    source = source_in_typescript(folder)
    if source is None:
        module = module_of(_manifest(folder))
        source = source_of(module)
        arguments = build_command(source, module)
    else:
        arguments = typescript_command(folder)
    out.print(shlex.join(arguments), style="dim", soft_wrap=True)
    if subprocess.run(arguments, stdout=STDERR, check=False).returncode:
        raise WrongUsage(f"{source.name} was not built", next_step="correct what the compiler names")
    _told(_manifest(folder), {"command": arguments})


@command
def check(folder: Folder = HERE) -> None:
    """Say what is wrong with document.json and its module, as a deployment would. This needs no compiler.

    Exit codes: 0 it can be deployed. 2 there is no document.json. 4 it would be refused, and why.

    Example: moot wasm check
    """
    _told(_manifest(folder), {})


def module_of(manifest: Path) -> Path:
    """The module that a manifest names. Raises InvalidBundle if it names none."""
    try:
        return manifest.parent / json.loads(text_of(manifest.read_bytes()))["module"]  # type: ignore[no-any-return]
    except (ValueError, LookupError, TypeError, RecursionError):
        _schema(manifest)  # says what is wrong, and at which line
        raise


def _manifest(folder: Path) -> Path:
    if not any(place.is_file() for place in (folder, *(folder / name for name in (MANIFEST, "pyproject.toml", PACKAGE_JSON)))):
        raise WrongUsage(f"there is no {folder / MANIFEST}", next_step="moot new NAME --lang c begins a document")
    found = document_path(folder)
    if found.suffix != ".json":
        raise WrongUsage(f"{found} is in Python, which needs no building", next_step="moot dev --check checks it")
    return found


def _schema(manifest: Path) -> dict[str, Any]:
    """Raises InvalidBundle with everything that is wrong."""
    return BundleLoader().load(from_path(manifest).encode()).schema()


def _told(manifest: Path, more: dict[str, Any]) -> None:
    schema = _schema(manifest)
    if_json({"document": schema["document"], "version": schema["version"], **more})
    say(f"{manifest}: {schema['document']}, version {schema['version']}: can be deployed")
