"""Turns each save of the author's files into a deployment, even if the class's version is unchanged.

A cluster rejects different code under the same version number, but authors rarely change the version while they edit. The
development node therefore uses the save number as the version, and upgrades documents in place on every save. The author's
upgrade hooks run only when the class's own version increases.

Invariant: no two saves have the same bundle, even if the author reverts to earlier code.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Any, Final

from cluster.documents.deploy.bundle import Bundle, decode
from cluster.documents.deploy.loader import BundleLoader, Loadable
from cluster.documents.execution.program import DocumentProgram

MARK: Final = "zz-save"
"""The bundle file that holds the save number. It is not a Python file, so no code can import it."""


def as_save(bundle: Bundle, number: int) -> bytes:
    """Encode the bundle with its save number added. Raises TooLarge or InvalidBundle."""
    return replace(bundle, files=tuple(sorted((*bundle.files, (MARK, str(number).encode()))))).encode()


class SavedProgram(DocumentProgram):
    """A document program for `moot dev` whose version is the number of times that the author has saved the code."""

    __slots__ = ("save",)

    save: int

    def schema(self) -> dict[str, Any]:
        return super().schema() | {"version": self.save}

    def declared_schema(self) -> dict[str, Any]:
        """Return the schema with the version that the author declared."""
        return super().schema()


class SavingLoader(BundleLoader):
    """A bundle loader for `moot dev` that reads each program's version from the save number in its bundle."""

    __slots__ = ()

    program_class = SavedProgram

    def load(self, bundle: Loadable, origins: Mapping[str, str] = MappingProxyType({})) -> SavedProgram:
        """See runtime.Loader."""
        program = super().load(bundle, origins)
        assert isinstance(program, SavedProgram)
        files = decode(bundle).files if isinstance(bundle, bytes) else bundle.bundle.files
        program.save = next((int(content) for path, content in files if path == MARK), 0)
        return program
