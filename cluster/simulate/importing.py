"""An import hook that makes `from auction import Auction` in a test return the class from the deployed bundle.

A bundle's modules run under separate names, instrumented with checks and metering. An ordinary import would execute the file
again without instrumentation, and the test's classes would differ from the documents'. This finder resolves imports of a
project's document to the bundle's modules, so each class exists once. The package's other modules, such as its workers, are
ordinary Python and are imported from their files.

Invariant: the finder handles only the modules and packages of one bundle. Code that cannot be deployed cannot be imported: the
import raises InvalidBundle with all findings.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import Final

from cluster.documents.api.document import Document
from cluster.documents.deploy.analysis import namespace_of
from cluster.documents.deploy.bundle import (
    MANIFEST,
    Bundle,
    classes_as_typed,
    document_and_class,
    document_path,
    from_path,
    origins,
)
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.new_code import Loaded, deployable
from cluster.documents.deploy.project import PIN, PYPROJECT, is_project, read_description
from cluster.documents.deploy.vendoring import BASES
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Settings
from cluster.documents.sandbox.author_types import PREFIX
from cluster.documents.typescript.building import build
from cluster.errors import InvalidBundle, TooLarge
from cluster.simulate.unbuilt_pages import local_bundle

_LOADED: Final[dict[Path, DocumentProgram]] = {}
"""The programs loaded by path. They are retained so that their classes keep their identity."""
_ORIGINS: Final[dict[str, dict[str, str]]] = {}
"""The author's files of each bundle, by its namespace and the file names of its modules. Those names differ from the files if
the same code was first loaded elsewhere, for example by a simulated node.
"""


def load(path: Path | str) -> type[Document]:
    """Load the document class from a file, package or project, as a node would. TypeScript is built first.

    If the module has several document classes, append the name to the path: `game.py:Lobby`.

    Raises InvalidBundle with all findings or if the class is ambiguous, TooLarge, or OSError.
    """
    whole = Path(path).resolve()
    build(whole)
    file, named = document_and_class(whole)
    known = _LOADED.get(file)
    with classes_as_typed(Path(path)):
        found = _load_program(file, f"{file.stem}{named}")  # holding the reference avoids compiling the same bundle again
    cls = found.declaration.cls
    # Use the entry point that `simulate` would, so that both produce the same bundle.
    program = _load_program(file, entry_of(cls))
    if known is None or known.code_hash != program.code_hash:
        _LOADED[file] = program
    return program.declaration.cls


def load_first(path: Path) -> type[Document]:
    """Like `load`, but return the first class if there is a choice."""
    try:
        return load(path)
    except InvalidBundle as error:
        choices = error.details.get("classes", "").split()
        if not choices:
            raise
        return load(f"{path}:{choices[0]}")


def each_class(files: Bundle, program_of: Callable[[Bundle], Loaded]) -> list[tuple[Bundle, Loaded]]:
    """Load each document class in the files as new code, or only the one that their entry selects.

    Raises InvalidBundle or TooLarge.
    """

    def load_entry(entry: str) -> tuple[Bundle, Loaded]:
        bundle = replace(files, entry=entry)
        return bundle, deployable(program_of(bundle))

    try:
        first = load_entry(files.entry)
    except InvalidBundle as error:
        classes = error.details.get("classes", "").split()
        if not classes:
            raise
        first = load_entry(f"{files.entry}:{classes[0]}")
    _, program = first
    declaration = program.declaration
    others = [cls for cls in declaration.documents if cls is not declaration.cls] if ":" not in files.entry else []
    return [first, *(load_entry(entry_of(cls)) for cls in others)]


def _load_program(file: Path, entry: str) -> DocumentProgram:
    load = local_loader(file.parent)
    return deployable(load(local_bundle(file, entry=entry)))


def local_loader(root: Path, settings: Settings | None = None) -> Callable[[Bundle], DocumentProgram]:
    """Return a function that loads bundles so that tracebacks and breakpoints refer to the author's files under `root`."""

    def load(files: Bundle) -> DocumentProgram:
        bundle = files.encode()
        local = origins(bundle, root)
        program = BundleLoader(settings).load(bundle, local)
        _ORIGINS[namespace_of(program.code_hash)] = {name: local[path] for name, path in program.files.items() if path in local}
        return program

    return load


def source_file(cls: type) -> Path | None:
    """Return the file on this machine that defines a class, if there is one."""
    name = getattr(sys.modules.get(cls.__module__), "__file__", None) or ""
    origin = _ORIGINS.get(cls.__module__.partition(".")[0], {}).get(name, "")
    return next((file for file in (Path(name), Path(origin)) if file.is_file()), None)


def inside(cls: type) -> str:
    """The name of a class's module inside its bundle."""
    assert cls.__module__.startswith(PREFIX), "it is a class of a loaded bundle"
    return cls.__module__.partition(".")[2]


def entry_of(cls: type) -> str:
    """The entry that selects a class of a loaded bundle."""
    return f"{inside(cls)}:{cls.__name__}"


def has_importable_document(project: Path) -> bool:
    """Whether a project's tests need a `BundleFinder`. Its description may only configure code below it."""
    members = read_description(project / PYPROJECT).members
    is_code = any((project / name).is_file() for name in (MANIFEST, "__init__.py"))
    return is_project(project) and (is_code or not members.keys() <= {PIN, "settings"})


class _Alias(Loader):
    """A loader that makes a module available under a second name.

    It is needed for statements such as `from shop import workers`. Python looks up `workers` under the name that the package
    `shop` has in its bundle, rather than under `shop`.
    """

    def __init__(self, module: ModuleType) -> None:
        self._module = module

    def exec_module(self, module: ModuleType) -> None:
        """Replace the placeholder module with the real one."""
        sys.modules[module.__name__] = self._module


class BundleFinder(MetaPathFinder, Loader):
    """A `sys.meta_path` finder that resolves imports of a project's document to the modules of its deployed bundle.

    path: as for `load`.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        file = document_path(path.resolve())
        self._folder = file.parent
        self._tops = {file.stem if file.is_file() else file.name}
        with contextlib.suppress(InvalidBundle, TooLarge, OSError):  # reported later, when the document is imported
            self._tops |= {name.partition(".")[0] for name, _, _ in from_path(file).modules() if name not in BASES}
        self._namespace = ""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """See importlib. Raises InvalidBundle if the document cannot be deployed."""
        top, _, below = fullname.partition(".")
        if top == self._namespace and self._not_deployed(below) is not None:
            return ModuleSpec(fullname, _Alias(import_module(below)))
        if top not in self._tops:
            return None
        found = self._module(fullname)
        if found is None:
            return self._not_deployed(fullname)
        return ModuleSpec(fullname, self, origin=found.__file__, is_package=hasattr(found, "__path__"))

    def create_module(self, spec: ModuleSpec) -> ModuleType | None:
        """Return the bundle's module, which has already been executed."""
        return self._module(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        """Do nothing, because the module has already been executed."""

    def _not_deployed(self, name: str) -> ModuleSpec | None:
        """Find a module that is not in the bundle on disk. Python cannot, because a bundle's packages have no search path."""
        return PathFinder.find_spec(name, [str(self._folder.joinpath(*name.split(".")[:-1]))])

    def _module(self, name: str) -> ModuleType | None:
        if not self._namespace:
            self._namespace = load_first(self._path).__module__.partition(".")[0]  # any class will load the modules
        return sys.modules.get(f"{self._namespace}.{name}")
