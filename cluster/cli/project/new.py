"""`moot new`: creates a small project with a working document type and its tests."""

from __future__ import annotations

import keyword
import re
import shutil
import sys
from pathlib import Path
from typing import Annotated, Final

import typer

from cluster.cli.output import command, if_json, say
from cluster.foundation.command_errors import CommandFailed, Exit, WrongUsage
from cluster.ids import SYSTEM_SPACE
from cluster.tools.projects import npm_package
from cluster.tools.projects.scaffold import (
    GUESTS,
    Language,
    Template,
    class_of,
    guest_files,
    party_files,
    project_files,
    template_text,
    typescript_files,
)

NAME: Final = re.compile(r"[a-z][a-z0-9_]{0,62}\Z")
IGNORED: Final = "__pycache__/\n.venv/\n.moot/\n"
"""The .gitignore of a new project. `moot up` stores data and secrets in .moot/."""
PAGE_IGNORED: Final = "node_modules/\n**/static/*\n!**/static/index.html\n"
"""Additional entries for a project with a built page. A document with `page=` needs index.html to exist."""
TYPESCRIPT_IGNORED: Final = "node_modules/\nbuild/\n"
TEMPLATE_IGNORED: Final = {
    Template.WEB: PAGE_IGNORED,
    Template.NOTES: PAGE_IGNORED,
    Template.PARTY: f"{TYPESCRIPT_IGNORED}/static/\n",
}


@command
def new(
    name: Annotated[str, typer.Argument(help="Name of the directory, the module and the space.", metavar="NAME")],
    template: Annotated[Template, typer.Option("--template", help="Document type to start from.")] = Template.COUNTER,
    lang: Annotated[
        Language | None,
        typer.Option(
            "--lang",
            help="Implementation language. All except python run as WebAssembly. Only the counter template has a choice.",
            show_default="python; typescript for party",
        ),
    ] = None,
) -> Exit:
    """Create a project with a working document type.

    The new directory contains the code, passing tests and a README. TypeScript projects also include a web page. The web
    template pairs a Python document with a TypeScript page that Vite serves and builds. The party template is a game for
    guests in rooms, with a TypeScript document, React, Vite and Vitest. The notes template is a shared rich-text editor
    with an AI assistant. It needs Moot's `yjs` extra, and all languages except Python need its `wasm` extra.

    Exit codes: 0 created. 2 invalid name, or a non-empty directory with this name exists; nothing changed.

    Example: moot new duel --template game; moot new snacks --template party; moot new tally --lang rust; moot wasm new tally
    """
    _check(name, template)
    lang = lang or template.languages[0]
    if lang not in template.languages:
        raise _usage_error(f"the template {template} is not available in {lang}", "omit --template or --lang")
    folder = Path(name)
    if template is Template.PARTY:
        files = party_files(name)
    elif lang is Language.TYPESCRIPT:
        files = typescript_files(name)
    else:
        files = guest_files(name, lang) if lang in GUESTS else project_files(name, template)
    try:
        # for example after `git init`
        is_free = folder.is_dir() and all(each.name.startswith(".") for each in folder.iterdir())
        folder.mkdir(exist_ok=is_free)
        _write_all(folder, files)
    except FileExistsError:
        raise _usage_error(f"{name} already exists", "choose another name, or an empty directory") from None
    except OSError as error:
        raise _usage_error(f"cannot create {name}: {error.strerror}", "use a writable directory with free space") from None
    if not (folder / ".gitignore").exists():
        more = TEMPLATE_IGNORED.get(template, TYPESCRIPT_IGNORED if lang is Language.TYPESCRIPT else "")
        (folder / ".gitignore").write_text(IGNORED + more)
    if_json({"folder": name, "template": str(template), "lang": str(lang), "files": sorted(files)})
    library = f"{npm_package.NAME}/"
    say(f"made {name}: {', '.join(sorted({library if file.startswith(library) else file for file in files}))}")
    if extra := template.extra if lang is Language.PYTHON else "wasm":
        say(f"needs    moot[{extra}]: pip install 'moot[{extra}]'")
    if template.uses_vite:
        steps = ["npm install", "npm run dev"]
    elif lang is Language.TYPESCRIPT:
        steps = ["npm install", "npm test", "moot dev ."]
    else:
        steps = [*(GUESTS[lang].first_steps if lang in GUESTS else ()), "pytest", "moot dev ."]
    say(f"try      {'; '.join([f'cd {name}', *steps])}", "dim")
    return Exit.DONE


def _write_all(folder: Path, files: dict[str, bytes]) -> None:
    """Write all files or none, because a partial project would block the next attempt. Raises OSError."""
    try:
        for path, content in files.items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_bytes(content)
    except OSError:
        for created_path in {folder / path.partition("/")[0] for path in files}:
            if created_path.is_dir():
                shutil.rmtree(created_path)
            else:
                created_path.unlink(missing_ok=True)
        raise


def _check(name: str, template: Template) -> None:
    if not NAME.match(name):
        raise _usage_error(f"{name!r} is not a valid module and space name", "use a-z, 0-9 and _, beginning with a letter")
    cls = class_of(name)
    taken = name in sys.stdlib_module_names or name in ("moot", "cluster", "chaos", "tests", "pytest", SYSTEM_SPACE)
    if taken or keyword.iskeyword(name) or keyword.iskeyword(cls):
        raise _usage_error(f"the name {name} is reserved by Python or Moot", "choose another name")
    if cls != "Template" and re.search(rf"class {cls}\(|(const |\n){cls} = ", template_text(template.document)):
        raise _usage_error(f"the template {template} already has a class {cls}", "choose another name")


def _usage_error(message: str, next_step: str) -> CommandFailed:
    return WrongUsage(message, state="nothing was changed", next_step=next_step)
