"""`moot new`: makes a small project with a document type that works, and its tests."""

from __future__ import annotations

import keyword
import re
import shutil
import sys
from enum import StrEnum
from importlib import resources
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import typer

from cluster.cli.compilers import INSTALL_JAVASCRIPT, INSTALL_PYTHON
from cluster.cli.installed_from import requirement
from cluster.cli.output import CommandFailed, Exit, WrongUsage, command, if_json, say
from cluster.gateway import npm_package
from cluster.shardmap.map import SYSTEM_SPACE

NAME: Final = re.compile(r"[a-z][a-z0-9_]{0,62}\Z")
TEMPLATES: Final = "cluster.cli.templates"
TEXT: Final = ".txt"
"""Ends the names of templates in Python, because they are no modules of this package."""
REQUIREMENT: Final = b"REQUIREMENT"
"""Stands for Moot in the dependencies of a template."""

IGNORED: Final = "__pycache__/\n.venv/\n.moot/\n"
"""What git leaves out of a project. `moot up` keeps data and secrets in the last one."""
PAGE_IGNORED: Final = "node_modules/\n**/static/*\n!**/static/index.html\n"
"""The same for a page that is built. A document with `page=` needs that file."""
TYPESCRIPT_IGNORED: Final = "node_modules/\nbuild/\n"
UNBUILT: Final = b"<!doctype html>\n<p>This page is not built yet: npm run build</p>\n"


class Template(StrEnum):
    """The document types that a project can begin with."""

    COUNTER = "counter"
    CHAT = "chat"
    GAME = "game"
    WEB = "web"

    @property
    def document(self) -> str:
        """The template of its code."""
        return "web/document.txt" if self is Template.WEB else f"{self}.txt"


class Language(StrEnum):
    """What handlers are written in. All but the first two are compiled to WebAssembly."""

    PYTHON = "python"
    TYPESCRIPT = "typescript"
    C = "c"
    ASSEMBLYSCRIPT = "assemblyscript"
    RUST = "rust"
    JAVASCRIPT = "javascript"
    PYTHON_WASM = "python-wasm"


class Guest(NamedTuple):
    """The files of a language that is compiled.

    library: in cluster/wasm, copied beside the source.
    install: what brings its compiler, if that must run first. Other languages come with the module of the counter; one with an
    interpreter in it is too large for that.
    """

    suffix: str
    library: str
    install: str = ""

    @property
    def first_steps(self) -> list[str]:
        """What must be done before the tests can run."""
        return [self.install, "moot wasm build"] if self.install else []


GUESTS: Final = {
    Language.C: Guest(".c", "moot.h"),
    Language.ASSEMBLYSCRIPT: Guest(".ts", "moot.ts"),
    Language.RUST: Guest(".rs", "moot.rs"),
    Language.JAVASCRIPT: Guest(".js", "moot.js", INSTALL_JAVASCRIPT),
    Language.PYTHON_WASM: Guest(".py", "moot.py", INSTALL_PYTHON),
}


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
    cls = _class_of(name)
    taken = name in sys.stdlib_module_names or name in ("moot", "cluster", "chaos", "tests", "pytest", SYSTEM_SPACE)
    if taken or keyword.iskeyword(name) or keyword.iskeyword(cls):
        raise _refused(f"{name} is a name that Python or Moot uses itself", "choose another name")
    if cls != "Template" and f"class {cls}(" in _text(template.document):
        raise _refused(f"the template {template} has a class {cls} already", "choose another name")


def _refused(what: str, next_step: str) -> CommandFailed:
    return WrongUsage(what, state="nothing was changed", next_step=next_step)


def project_files(name: str, template: Template) -> dict[str, bytes]:
    """Path in the new directory -> content, for all files of a project in Python. The first one is the document type."""
    if template is Template.WEB:
        return _page_files(name)
    return {
        f"{name}.py": _written(name, template.document),
        f"tests/test_{name}.py": _written(name, f"{template}_test.txt"),
        "pyproject.toml": _written(name, "pyproject.txt").replace(REQUIREMENT, requirement().encode()),
        "README.md": _written(name, "readme.txt"),
    }


def _page_files(name: str) -> dict[str, bytes]:
    """`project_files` of a document with a page that Vite builds. The document is a package, because that has `static/`."""
    project = _written(name, "pyproject.txt").replace(REQUIREMENT, requirement().encode())
    return {
        f"{name}/__init__.py": _written(name, Template.WEB.document),
        f"{name}/static/index.html": UNBUILT,
        f"tests/test_{name}.py": _written(name, "web/test.txt"),
        "tests/page.test.js": _written(name, "web/page.test.js"),
        **{f"web/{file}": _written(name, f"web/{file}") for file in ("index.html", "main.ts")},
        **{file: _written(name, f"web/{file}") for file in ("package.json", "tsconfig.json", "vite.config.js")},
        **_client_files(),
        "pyproject.toml": project.replace(f'"{name}.py"'.encode(), f'"{name}"'.encode()),
        "README.md": _written(name, "web/readme.txt"),
    }


def typescript_files(name: str) -> dict[str, bytes]:
    """`project_files` of a counter in TypeScript with a page, and the library of this release."""
    plain = ("package.json", "tsconfig.json", "static/index.html", "static/page.ts", "static/tsconfig.json")
    return {
        f"{name}.ts": _written(name, "typescript/document.ts"),
        f"{name}.test.ts": _written(name, "typescript/test.ts"),
        **{file: _written(name, f"typescript/{file}") for file in plain},
        **_client_files(),
        "README.md": _written(name, "typescript/readme.txt"),
    }


def _client_files() -> dict[str, bytes]:
    return {f"{npm_package.NAME}/{file}": content for file, content in npm_package.package_files().items()}


def guest_files(name: str, lang: Language) -> dict[str, bytes]:
    """`project_files` of a counter in a language that is compiled. Most come with their module, and so run without a compiler.
    The test is that of the counter in Python.
    """
    guest = GUESTS[lang]
    source = f"{name}{guest.suffix}"
    test = _written(name, "counter_test.txt").replace(f"from {name} import".encode(), b"from document import")
    readme = _written(name, "wasm/readme.txt").replace(b"SOURCE", source.encode())
    built = resources.files(TEMPLATES).joinpath(f"wasm/counter{guest.suffix}.wasm")
    return {
        "document.json": _written(name, "wasm/document.json"),
        source: _written(name, f"wasm/counter{guest.suffix}{TEXT if guest.suffix == '.py' else ''}"),
        **({} if guest.install else {f"{name}.wasm": built.read_bytes()}),
        guest.library: resources.files("cluster.wasm").joinpath(guest.library).read_bytes(),
        f"tests/test_{name}.py": test,
        "pyproject.toml": _written(name, "wasm/pyproject.txt").replace(REQUIREMENT, requirement("wasm").encode()),
        "README.md": readme.replace(b"FIRST\n", "".join(f"{step}\n" for step in guest.first_steps).encode()),
    }


def _written(name: str, file: str) -> bytes:
    """A file of templates/, with the chosen name."""
    return _text(file).replace("template", name).replace("Template", _class_of(name)).encode()


def _text(file: str) -> str:
    return resources.files(TEMPLATES).joinpath(file).read_text()


def _class_of(name: str) -> str:
    """The name of the document class in a project with this name."""
    return "".join(part.capitalize() for part in name.split("_") if part)
