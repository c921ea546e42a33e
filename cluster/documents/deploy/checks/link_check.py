"""Checks links against the exports of other spaces, using the code of both.

Spaces are deployed independently. If an export is removed or changes its type, links to it silently become empty, so `moot
space deploy --check` reports them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from cluster.documents.declaration.compatibility import texts_of_link, unreadable
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Program
from cluster.documents.state import StateType


@dataclass(frozen=True, slots=True)
class BrokenLink:
    """A link that never receives a value, because the export that it names is missing or has an incompatible type.

    space, link: the linking space and the name of the link.
    export: the link's target, as `space.name`.
    """

    space: str
    link: str
    export: str
    why: str


def may_link(bundle: bytes) -> bool:
    """Whether a bundle may have links. This cheap test avoids compiling most bundles."""
    return b"link" in bundle


def sources_of(space: str, program: Program) -> set[str]:
    """Return the spaces that this program's documents link to."""
    declared = program.declaration.links if isinstance(program, DocumentProgram) else ()
    return {link.prefix.partition(".")[0] or space for link in declared}


def broken_links(space: str, programs: Mapping[str, Program]) -> list[BrokenLink]:
    """Return the broken links from and to a space. `programs` has the code of each space."""
    found = []
    for name, program in programs.items():
        for link in program.declaration.links if isinstance(program, DocumentProgram) else ():
            source, _, export = link.prefix.partition(".")
            source = source or name
            if space in (name, source) and (why := _misfit(name, source, export, programs.get(source), link.type)):
                found.append(BrokenLink(name, link.name, f"{source}.{export}", why))
    return found


def _misfit(linking: str, space: str, name: str, source: Program | None, wanted: StateType) -> str:
    """Explain why a link from the space `linking` to an export would be empty. Returns "" if it is compatible."""
    if not isinstance(source, DocumentProgram):
        return f"space {space} is not deployed yet"
    export = next((export for export in source.declaration.exports if export.name == name), None)
    if export is None:
        return f"{space} does not export {name}"
    return unreadable(export.type, wanted, wire=True, texts=texts_of_link(space, linking))
