"""`moot wasm build`, `check`: builds and validates WebAssembly documents. `moot wasm new` is `moot new --lang c`."""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.output import command, if_json, out, say
from cluster.cli.space.code import load
from cluster.documents.deploy.bundle import MANIFEST, check_file_names, document_path, from_path
from cluster.documents.deploy.new_code import deployable
from cluster.documents.deploy.project import PACKAGE_JSON, source_in_typescript
from cluster.documents.typescript.building import build_command as typescript_command
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.text_files import json_of
from cluster.tools.projects.compilers import build_command, source_of

HERE: Final = Path()
STDERR: Final = 2
"""Compilers write to this descriptor, because stdout is reserved for the --json result."""


Folder = Annotated[
    Path, typer.Argument(help="Directory that contains document.json, or the project directory.", metavar="FOLDER")
]


@command
def build(folder: Folder = HERE) -> None:
    """Compile a document's source to a WebAssembly module, and validate the module and document.json.

    The source file must be next to the module and have the same base name: tally.c for tally.wasm. The compiler command is
    printed. A TypeScript project is built according to its package.json. `moot dev` and `moot space deploy` build TypeScript
    projects automatically.

    Exit codes: 0 built. 2 the source or compiler is missing, or compilation failed. 4 built, but a deployment would reject it.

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
        raise WrongUsage(f"the build of {source.name} failed", next_step="fix the compiler errors")
    _print_summary(_manifest(folder), {"command": arguments})


@command
def check(folder: Folder = HERE) -> None:
    """Validate document.json and its module as a deployment would. No compiler is required.

    Exit codes: 0 valid. 2 there is no document.json. 4 a deployment would reject it (the reasons are printed).

    Example: moot wasm check
    """
    _print_summary(_manifest(folder), {})


def module_of(manifest: Path) -> Path:
    """Return the path of the module that a manifest names. Raises InvalidBundle if it names none."""
    try:
        return manifest.parent / json_of(manifest.read_bytes())["module"]  # type: ignore[no-any-return]
    except (ValueError, LookupError, TypeError, RecursionError):
        _schema(manifest)  # raises an error with the cause and line number
        raise


def _manifest(folder: Path) -> Path:
    if not any(path.is_file() for path in (folder, *(folder / name for name in (MANIFEST, "pyproject.toml", PACKAGE_JSON)))):
        check_file_names(folder)
        raise WrongUsage(f"there is no {folder / MANIFEST}", next_step="create a document: moot new NAME --lang c")
    found = document_path(folder)
    if found.is_file() and found.suffix.lower() not in (".json", ".py"):
        raise WrongUsage(f"{found} is not a manifest", next_step=f"pass {MANIFEST} or the project directory")
    if found.suffix.lower() != ".json":
        raise WrongUsage(
            f"{found} is a Python document and does not need to be built", next_step="`moot dev --check` checks it"
        )
    return found


def _schema(manifest: Path) -> dict[str, Any]:
    """Load the document's schema. Raises InvalidBundle with all findings."""
    return deployable(load(from_path(manifest))).schema()


def _print_summary(manifest: Path, more: dict[str, Any]) -> None:
    schema = _schema(manifest)
    if_json({"document": schema["document"], "version": schema["version"], **more})
    say(f"{manifest}: {schema['document']}, version {schema['version']}: can be deployed")
