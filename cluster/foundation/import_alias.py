"""The name of this package, and an import alias that makes a checkout available as `moot` too.

The real name is `moot` when the package is installed, and `cluster` in a checkout, where `deploy/checkout/moot.py` calls
`serve_as`. Both names then resolve to the same module objects, so a class is identical under either name.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import CodeType, ModuleType
from typing import Final

PACKAGE: Final = __name__.partition(".")[0]
"""The real name of this package, for code that needs it as a string, such as a `python -m` command line."""

pytest_plugins: Final = ("moot.pytest_plugin",)
"""This module stands in for the plugin `cluster.pytest_plugin`, because pytest rejects one module under two names."""


class _AliasFinder(MetaPathFinder, Loader):
    """An import finder and loader that resolves module names under the package's alias to the real modules."""

    def __init__(self, other: str) -> None:
        self._other = other
        self._specs: dict[str, ModuleSpec | None] = {}

    def _real(self, name: str) -> str:
        return PACKAGE + name[len(self._other) :]

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        """Return a spec for a name under the alias, if the real module exists."""
        if not name.startswith(f"{self._other}.") or find_spec(self._real(name)) is None:
            return None
        return ModuleSpec(name, self)

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Import and return the real module."""
        module = import_module(self._real(spec.name))
        self._specs[spec.name] = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Restore the module's original spec, which the import system has overwritten."""
        assert module.__spec__ is not None, "it was just imported"
        module.__spec__ = self._specs.pop(module.__spec__.name)

    def get_code(self, name: str) -> CodeType | None:
        """Return the real module's code, which `python -m` requires."""
        spec = find_spec(self._real(name))
        assert spec is not None, "it was found"
        found: CodeType | None = spec.loader.get_code(spec.name)  # type: ignore[union-attr]
        return found


def serve_as(other: str) -> None:
    """Make the package importable under an additional name."""
    if other not in (PACKAGE, "__main__"):
        sys.modules[other] = sys.modules[PACKAGE]
        sys.meta_path.insert(0, _AliasFinder(other))
