"""`moot new`: makes a small project with a document type that works, and its tests."""

from __future__ import annotations

import keyword
import re
import shutil
import sys
from pathlib import Path
from typing import Annotated, Final

import typer

from cluster.cli.output import command, if_json, say
from cluster.command_errors import CommandFailed, Exit, WrongUsage
from cluster.gateway import npm_package
from cluster.projects.scaffold import (
    GUESTS,
    Language,
    Template,
    class_of,
    guest_files,
    project_files,
    template_text,
    typescript_files,
)
from cluster.shardmap.map import SYSTEM_SPACE

NAME: Final = re.compile(r"[a-z][a-z0-9_]{0,62}\Z")
IGNORED: Final = "__pycache__/\n.venv/\n.moot/\n"
"""What git leaves out of a project. `moot up` keeps data and secrets in the last one."""
PAGE_IGNORED: Final = "node_modules/\n**/static/*\n!**/static/index.html\n"
"""The same for a page that is built. A document with `page=` needs that file."""
TYPESCRIPT_IGNORED: Final = "node_modules/\nbuild/\n"


@command
def new(
    name: Annotated[str, typer.Argument(help="Name of the directory, the module and the space.", metavar="NAME")],
    template: Annotated[Template, typer.Option("--template", help="The document type to begin with.")] = Template.COUNTER,
    lang: Annotated[
        Language,
        typer.Option("--lang", help="What it is written in. All but python run in a sandbox, and begin with a counter."),
    ] = Language.PYTHON,
) -> Exit:
    """Make a new project with a document type that works.

    The directory has the code, tests that pass and a README. Documents in TypeScript also have a page. With the template web
    one in Python has a page in TypeScript, which Vite serves and builds.

    Exit codes: 0 made. 2 the name cannot be used, or a directory of this name has something in it; nothing was changed.

    Example: moot new duel --template game; moot new tally --lang rust; moot wasm new tally
    """
    _check(name, template)
    if lang in GUESTS and name == "moot":
        raise _refused("moot is the name of the guest library", "choose another name")
    if lang is not Language.PYTHON and template is not Template.COUNTER:
        raise _refused(f"there is no {template} in {lang}", "leave out --template, or --lang")
    folder = Path(name)
    if lang is Language.TYPESCRIPT:
        files = typescript_files(name)
    else:
        files = guest_files(name, lang) if lang in GUESTS else project_files(name, template)
    try:
        is_free = folder.is_dir() and all(each.name.startswith(".") for each in folder.iterdir())  # after `git init`, say
        folder.mkdir(exist_ok=is_free)
        _write_all(folder, files)
    except FileExistsError:
        raise _refused(f"{name} exists already", "choose another name, or an empty directory") from None
    except OSError as error:
        raise _refused(f"cannot make {name}: {error.strerror}", "go where you may write, and where there is room") from None
    if not (folder / ".gitignore").exists():
        more = PAGE_IGNORED if template is Template.WEB else TYPESCRIPT_IGNORED if lang is Language.TYPESCRIPT else ""
        (folder / ".gitignore").write_text(IGNORED + more)
    if_json({"folder": name, "template": str(template), "lang": str(lang), "files": sorted(files)})
    library = f"{npm_package.NAME}/"
    say(f"made {name}: {', '.join(sorted({library if file.startswith(library) else file for file in files}))}")
    if template is Template.WEB:
        steps = ["npm install", "npm run dev"]
    elif lang is Language.TYPESCRIPT:
        steps = ["npm install", "npm test", "moot dev ."]
    else:
        steps = [*(GUESTS[lang].first_steps if lang in GUESTS else ()), "pytest", "moot dev ."]
    say(f"try      {'; '.join([f'cd {name}', *steps])}", "dim")
    return Exit.DONE


def _write_all(folder: Path, files: dict[str, bytes]) -> None:
    """Write all or none into a folder that has none: half a project would be in the way of the next try. Raises OSError."""
    try:
        for path, content in files.items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_bytes(content)
    except OSError:
        for made in {folder / path.partition("/")[0] for path in files}:
            if made.is_dir():
                shutil.rmtree(made)
            else:
                made.unlink(missing_ok=True)
        raise


def _check(name: str, template: Template) -> None:
    if not NAME.match(name):
        raise _refused(f"{name!r} cannot name a module and a space", "use a-z, 0-9 and _, beginning with a letter")
    cls = class_of(name)
    taken = name in sys.stdlib_module_names or name in ("moot", "cluster", "chaos", "tests", "pytest", SYSTEM_SPACE)
    if taken or keyword.iskeyword(name) or keyword.iskeyword(cls):
        raise _refused(f"{name} is a name that Python or Moot uses itself", "choose another name")
    if cls != "Template" and f"class {cls}(" in template_text(template.document):
        raise _refused(f"the template {template} has a class {cls} already", "choose another name")


def _refused(what: str, next_step: str) -> CommandFailed:
    return WrongUsage(what, state="nothing was changed", next_step=next_step)
