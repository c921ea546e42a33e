"""Discovers a project's worker functions and the spaces of its documents."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from importlib import import_module, invalidate_caches
from importlib.machinery import SourceFileLoader
from importlib.util import find_spec, module_from_spec, spec_from_loader
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from cluster.documents.api.document import Document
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
    """The worker functions and document spaces that were found in a project.

    functions: the worker functions, in file order.
    spaces: the spaces of its documents, assuming that each class is deployed to its default space.
    """

    functions: tuple[Function[..., Any], ...]
    spaces: tuple[str, ...]


def worker_files(path: Path, *, below: bool = True) -> list[Path]:
    """Return `path` if it is a file, or else the files in it that import `moot.workers`. Raises OSError.

    below: whether to search subdirectories.
    """
    if path.is_file():
        return [path]
    return [file for file in sorted(saved_files(path, ".py", below=below)) if _imports_workers(file.read_bytes())]


def _imports_workers(source: bytes) -> bool:
    """Whether a file imports `moot.workers`. Unparsable files are matched textually, so importing them reports the error."""
    if has_workers(source):
        return True
    if not _LOOKS_LIKE_WORKERS.search(source.replace(b"\0", b"")):  # UTF-16 files contain null bytes
        return False
    try:
        parsed(source)
    except (SyntaxError, ValueError):
        return True
    return False


def load(path: Path, files: Iterable[Path] | None = None) -> Project:
    """Import the worker functions in a file or directory.

    files: the files that define them, if known.
    Raises ValueError if one request could match two functions or a file cannot be imported. Import errors propagate.
    """
    root = _root(path)
    if not (root / "__init__.py").is_file() and str(root) not in sys.path:
        sys.path.insert(0, str(root))  # files in subdirectories import top-level modules

    if files is None:
        files = worker_files(path)
    modules = [_module(file) for file in files]
    functions = {
        id(value): value
        for module in modules
        for value in vars(module).values()
        if isinstance(value, Function)
        and (value.__module__ == module.__name__ or value.__module__.partition(".")[0] in _OWN_NAMES)  # such as the compactor
    }
    check(tuple(functions.values()))
    return Project(tuple(functions.values()), tuple(_spaces(root)))


def forget(path: Path) -> None:
    """Unload a project's modules, so that `load` imports them again."""
    for name in _modules_below(_root(path)):
        if name.partition(".")[0] not in _OWN_NAMES:
            del sys.modules[name]
    invalidate_caches()


def _root(path: Path) -> Path:
    """Return the directory, or a file's parent. A symlinked file is not followed, because Kubernetes mounts files as links."""
    return (path if path.is_dir() else path.parent).resolve()


def _module(file: Path) -> ModuleType:
    """Import a file under the name by which its neighbors import it. Raises ValueError if it has no such name."""
    if b"\0" in file.read_bytes():  # Python's own error would not name the file
        raise ValueError(f"{file} is in UTF-16 or has null bytes, which Python cannot import: save it as UTF-8")

    parts = [] if file.name == "__init__.py" else [file.stem]
    folder = _root(file)
    while (folder / "__init__.py").is_file():
        parts.insert(0, folder.name)
        folder = folder.parent
    if any("." in part for part in parts):
        raise ValueError(
            f"{file} cannot be imported, because a name in its path has a dot: rename it, or delete it if it is a stray copy"
        )

    if str(folder) not in sys.path:
        sys.path.insert(0, str(folder))
    name = ".".join(parts)
    module = import_module(name) if file.suffix == ".py" or find_spec(name) else _from_file(name, _root(file) / file.name)

    origin = getattr(module, "__file__", None)
    if origin is None or not file.samefile(origin):
        raise ValueError(f"{file} has the same name as another module, {origin or module.__name__}: rename it")
    return module


def _from_file(name: str, file: Path) -> ModuleType:
    """Import a file such as `JOBS.PY`, which Python finds by itself only on Windows."""
    loader = SourceFileLoader(name, str(file))
    spec = spec_from_loader(name, loader)
    assert spec is not None, "the loader is given"
    module = sys.modules[name] = module_from_spec(spec)
    try:
        loader.exec_module(module)
    except BaseException:
        del sys.modules[name]
        raise
    return module


def _modules_below(root: Path) -> dict[str, ModuleType]:
    """Return the loaded modules of a project, by name."""
    # A garbage collection may unload old bundles at any allocation. In Python 3.11, that can even corrupt `sys.modules.copy()`.
    loaded = {name: sys.modules.get(name) for name in list(sys.modules)}
    return {name: module for name, module in loaded.items() if module is not None and _is_below(module, root)}


def _is_below(module: ModuleType, root: Path) -> bool:
    """Return whether a module is one of a project's own, unlike those in a virtual environment inside the project."""
    file = getattr(module, "__file__", None)
    return (
        isinstance(file, str) and Path(file).is_relative_to(root) and "site-packages" not in Path(file).relative_to(root).parts
    )


def _spaces(root: Path) -> Iterator[str]:
    """Yield the spaces of the document classes that were imported from a directory."""
    found: dict[str, None] = {}
    for module in _modules_below(root).values():
        for value in list(vars(module).values()):
            if isinstance(value, type) and issubclass(value, Document) and value.__module__ == module.__name__:
                try:
                    check_space(value._moot_space)
                except InvalidName:
                    continue
                found[value._moot_space] = None
    return iter(sorted(found))
