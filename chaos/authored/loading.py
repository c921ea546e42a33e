"""Loads the chaos test that is named on the command line."""

from __future__ import annotations

import sys
from functools import cache
from importlib.machinery import SourceFileLoader
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Any

from cluster.chaos.declaration import Chaos, Declaration, read_declaration
from cluster.documents.deploy.project import PYPROJECT
from cluster.simulate.importing import BundleFinder, has_importable_document


class NoSuchTest(Exception):
    """An error for a `FILE::CLASS` argument that does not identify exactly one importable chaos test."""


@cache
def load_test(place: str) -> Declaration:
    """Load the test at `FILE::CLASS`, which the file defines or imports. The class may be omitted if the file defines only one.

    Raises NoSuchTest, even if the cause is an import error, and the errors of `read_declaration`.
    """
    name, _, wanted = place.partition("::")
    file = Path(name).resolve()
    if not file.is_file():
        raise NoSuchTest(f"file {name} does not exist")
    try:
        module = _imported(file)
    except Exception as error:
        raise NoSuchTest(f"cannot import {name}: {type(error).__name__}: {error}") from error
    tests = {
        name: value
        for name, value in vars(module).items()
        if isinstance(value, type) and issubclass(value, Chaos) and (value.__module__ == module.__name__ or name == wanted)
    }
    if not wanted and len(tests) == 1:
        (wanted,) = tests
    if wanted not in tests:
        known = " or ".join(f"{name}::{test}" for test in tests) or "a class that derives from Chaos[YourDocument]"
        raise NoSuchTest(f"{place} does not identify a chaos test: specify {known}")
    return read_declaration(tests[wanted])


def _imported(file: Path) -> Any:
    """Import a test file as pytest does: relative to its project root, and with the project's document classes."""
    if b"\0" in file.read_bytes():
        raise ValueError("it is in UTF-16 or has null bytes: save it as UTF-8")
    root = next((folder for folder in file.parents if (folder / PYPROJECT).is_file()), file.parent)
    sys.path[:0] = [str(folder) for folder in dict.fromkeys((root, file.parent)) if str(folder) not in sys.path]
    if has_importable_document(root):
        sys.meta_path.insert(0, BundleFinder(root))
    spec = spec_from_file_location(file.stem, file, loader=SourceFileLoader(file.stem, str(file)))  # for any extension
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules[file.stem] = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
