"""Compiles the document types of chaos tests, once for all runs of a process."""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from typing import Final, NamedTuple

from cluster.chaos.declaration import Declaration
from cluster.documents.declaration.document import Document
from cluster.documents.deploy.bundle import origins
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.used_names import names_used, reached
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.http.requests import Request
from cluster.errors import UnknownRoute
from cluster.simulate.document import bundle_of, refusals_of, space_of

SPACE: Final = "authored"
"""Of a tested document that no other one looks for."""


class Version(NamedTuple):
    """One version of a document type. refusals: the classes that the test has imported, by name."""

    bundle: bytes
    program: DocumentProgram
    refusals: dict[str, type[Exception]]


@cache
def _compiled(cls: type[Document]) -> Version:
    bundle, root = bundle_of(cls)
    program = BundleLoader().load(bundle, origins(bundle, root))
    return Version(bundle, program, refusals_of(program, cls.__module__))


@cache
def spaces_of(document: type[Document], beside: tuple[type[Document], ...]) -> dict[str, bytes]:
    """The code of the tested document, of all that its code names, and of those beside it, by their spaces. The tested one
    comes first.

    Others look for it in the space of its class. If there are none, it is in SPACE.
    """
    bundle, program, _ = _compiled(document)
    names = {base.__name__ for base in program.declaration.cls.__mro__}
    reachable = reached(names_used(tree for _, tree in program.sources), names, frozenset())
    others = {space_of(cls): cls for cls in program.declaration.documents if cls.__name__ in reachable - names}
    others |= {space_of(cls): cls for cls in beside}
    space = space_of(document) if others else SPACE
    return {space: bundle} | {name: _compiled(cls).bundle for name, cls in others.items() if name != space}


def route_of(declaration: Declaration, method: str, path: str) -> str:
    """The path of the handler that takes an HTTP request, as it is declared: "/notes/{at}". The same path if none does."""
    for version in versions_of(declaration):
        with suppress(UnknownRoute):
            return version.program.declaration.routes.route_of(Request(method, path)).path
    return path


def versions_of(declaration: Declaration) -> list[Version]:
    """All versions of a test's document, the first one first. Raises InvalidBundle if one cannot be deployed."""
    return [_compiled(cls) for cls in (declaration.document, *declaration.later)]
