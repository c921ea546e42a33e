"""Makes tests import the code that runs: `from auction import Auction` in a test gives the class of the deployed bundle.

The modules of a bundle run under names of their own, with checks and budgets inserted. An ordinary import would run the
author's file a second time without them, and the test would get other classes than the documents have. This finder answers
imports of a project's document with the modules of the bundle, so each class exists once. What a package has beside them, such
as its functions with @worker, is ordinary Python, and is imported from its file.

Invariant: it answers only for the modules and packages of one bundle. Code that cannot be deployed cannot be imported: the
import raises InvalidBundle with every finding.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import Final

from cluster.documents.declaration.document import Document
from cluster.documents.deploy.bundle import classes_as_typed, document_and_class, document_path, from_path, origins, split_class
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.sandbox.author_types import PREFIX
from cluster.errors import InvalidBundle, TooLarge
from cluster.typescript.building import build

_LOADED: Final[dict[Path, DocumentProgram]] = {}
"""Programs that were loaded by path. They are kept so that their classes stay the same."""


def load(path: Path | str) -> type[Document]:
    """The document class of a file, a package, or a project; TypeScript is built first. It is the class that runs, in its
    module, as in a node. One of several classes is named behind the path: `game.py:Lobby`. Raises InvalidBundle with every
    finding, or if several classes could be meant, TooLarge or OSError.
    """
    whole = Path(path).resolve()
    build(split_class(whole)[0])
    file, named = document_and_class(whole)
    known = _LOADED.get(file)
    with classes_as_typed(Path(path)):
        found = _loaded(file, f"{file.stem}{named}")  # while it is held, the same bundle is not compiled again
    cls = found.declaration.cls
    # With the entry that a simulation of this class names, both are the same bundle.
    program = _loaded(file, f"{inside(cls)}:{cls.__name__}")
    if known is None or known.code_hash != program.code_hash:
        _LOADED[file] = program
    return program.declaration.cls


def _loaded(file: Path, entry: str) -> DocumentProgram:
    bundle = from_path(file, entry=entry).encode()
    return BundleLoader().load(bundle, origins(bundle, file.parent))


def inside(cls: type) -> str:
    """The name of a class's module inside its bundle."""
    assert cls.__module__.startswith(PREFIX), "it is a class of a loaded bundle"
    return cls.__module__.partition(".")[2]


class _Alias(Loader):
    """Gives a module under a second name. `from shop import workers` looks below the name that `shop` has in its bundle."""

    def __init__(self, module: ModuleType) -> None:
        self._module = module

    def exec_module(self, module: ModuleType) -> None:
        """Put the module in the place of this empty one."""
        sys.modules[module.__name__] = self._module


class BundleFinder(MetaPathFinder, Loader):
    """A finder for sys.meta_path that answers for the modules of one project's document. path: see `load`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        file = document_path(path.resolve())
        self._folder = file.parent
        self._tops = {file.stem if file.is_file() else file.name}
        with contextlib.suppress(InvalidBundle, TooLarge, OSError):  # told when the document is imported
            self._tops |= {name.partition(".")[0] for name, _, _ in from_path(file).modules()}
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
        """The bundle's own module, which has already run."""
        return self._module(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        """Nothing to do: the module has already run."""

    def _not_deployed(self, name: str) -> ModuleSpec | None:
        """A module that the bundle lacks, by its file. Python would not find it: the packages of a bundle name no folder."""
        return PathFinder.find_spec(name, [str(self._folder.joinpath(*name.split(".")[:-1]))])

    def _module(self, name: str) -> ModuleType | None:
        if not self._namespace:
            try:
                cls = load(self._path)
            except InvalidBundle as error:
                choices = error.details.get("classes", "").split()
                if not choices:
                    raise
                cls = load(f"{self._path}:{choices[0]}")  # any of them will do to run the modules
            self._namespace = cls.__module__.partition(".")[0]
        return sys.modules.get(f"{self._namespace}.{name}")
