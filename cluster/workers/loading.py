"""Finds the functions of a project that answer documents, and the spaces of its documents."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from importlib import import_module, invalidate_caches
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from cluster.documents.declaration.document import Document
from cluster.documents.deploy.bundle import has_workers
from cluster.documents.deploy.project_files import saved_files
from cluster.documents.source import parsed
from cluster.errors import InvalidName
from cluster.ids import check_space
from cluster.workers.functions import Function, check

_LOOKS_LIKE_WORKERS: Final = re.compile(rb"\b(?:moot|cluster)(?:\.|[ ]import[ ])workers\b")
_OWN_NAMES: Final = frozenset(("moot", "cluster", "chaos"))


@dataclass(frozen=True, slots=True)
class Project:
    """functions: in the order of the files. spaces: where the project's documents are, if each is in the space of its class."""

    functions: tuple[Function[..., Any], ...]
    spaces: tuple[str, ...]


def worker_files(path: Path, *, below: bool = True) -> list[Path]:
    """The file, or those of a folder that import `moot.workers`. below: also in the folders there. Raises OSError."""
    if path.is_file():
        return [path]
    return [file for file in sorted(saved_files(path, ".py", below=below)) if _imports_workers(file.read_bytes())]


def _imports_workers(source: bytes) -> bool:
    """A file that Python cannot read counts by its looks, so that the import tells its author what is wrong with it."""
    if has_workers(source):
        return True
    if not _LOOKS_LIKE_WORKERS.search(source.replace(b"\0", b"")):  # UTF-16 has those
        return False
    try:
        parsed(source)
    except (SyntaxError, ValueError):
        return True
    return False


def load(path: Path, files: Iterable[Path] | None = None) -> Project:
    """Import the functions of a file or a folder. files: those that have some, if that is known. Raises ValueError if two of
    them may take the same question or a file cannot be imported, and whatever the modules raise.
    """
    root = _root(path)
    if not (root / "__init__.py").is_file() and str(root) not in sys.path:
        sys.path.insert(0, str(root))  # files in folders below import those at the top
    modules = [_module(file) for file in (worker_files(path) if files is None else files)]
    functions = {
        id(value): value
        for module in modules
        for value in vars(module).values()
        if isinstance(value, Function) and value.__module__ == module.__name__
    }
    check(tuple(functions.values()))
    return Project(tuple(functions.values()), tuple(_spaces(root)))


def forget(path: Path) -> None:
    """Forget the modules of a project, so that `load` reads them anew."""
    root = _root(path)
    # A loop over the original may meet the garbage collector, which unloads old code.
    for name, module in sys.modules.copy().items():
        if _is_below(module, root) and name.partition(".")[0] not in _OWN_NAMES and "site-packages" not in str(module.__file__):
            del sys.modules[name]
    invalidate_caches()


def _root(path: Path) -> Path:
    """The folder, or that of a file. A file that is a link belongs where the link is: Kubernetes mounts files so."""
    return (path if path.is_dir() else path.parent).resolve()


def _module(file: Path) -> ModuleType:
    """Import a file by the name that it has for the modules around it. Raises ValueError if it has none."""
    if b"\0" in file.read_bytes():  # Python would not name the file
        raise ValueError(f"{file} is in UTF-16 or has null bytes, which Python cannot import: save it as UTF-8")
    parts = [] if file.name == "__init__.py" else [file.stem]
    folder = _root(file)
    while (folder / "__init__.py").is_file():
        parts.insert(0, folder.name)
        folder = folder.parent
    if any("." in part for part in parts):
        raise ValueError(f"{file} cannot be imported, because a name in its path has a dot: rename it, or delete a copy")
    if str(folder) not in sys.path:
        sys.path.insert(0, str(folder))
    module = import_module(".".join(parts))
    origin = getattr(module, "__file__", None)
    if origin is None or not file.samefile(origin):
        raise ValueError(f"{file} has the name of another module, {origin or module.__name__}: rename it")
    return module


def _is_below(module: ModuleType, root: Path) -> bool:
    file = getattr(module, "__file__", None)
    return isinstance(file, str) and Path(file).is_relative_to(root)


def _spaces(root: Path) -> Iterator[str]:
    """The spaces of the document classes that were imported from a folder."""
    found: dict[str, None] = {}
    for module in [module for module in sys.modules.copy().values() if _is_below(module, root)]:
        for value in list(vars(module).values()):
            if isinstance(value, type) and issubclass(value, Document) and value.__module__ == module.__name__:
                try:
                    check_space(value._moot_space)
                except InvalidName:
                    continue
                found[value._moot_space] = None
    return iter(sorted(found))
