"""Checks links and roles against the exports and policies of other spaces, using the code of both.

Spaces are deployed independently. If an export is removed or changes its type, links to it silently become empty, so `moot
space deploy --check` reports them. It also reports a role whose policy is missing or not shared, which admits nobody.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from cluster.documents.api.document import spaces_sharing
from cluster.documents.api.roles import Role
from cluster.documents.declaration.compatibility import texts_of_link, unreadable
from cluster.documents.declaration.links import Linked
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Program


@dataclass(frozen=True, slots=True)
class BrokenLink:
    """A link or role that never receives a value, because the export or policy that it names is missing or does not fit.

    space, link: the linking space and the name of the link.
    export: the link's target, as `space.name`.
    """

    space: str
    link: str
    export: str
    why: str


def may_link(bundle: bytes) -> bool:
    """Whether a bundle may have links or roles. This cheap test avoids compiling most bundles."""
    return any(word in bundle for word in (b"link", b"policy_of", b"roles"))


def sources_of(space: str, program: Program) -> set[str]:
    """Return the spaces that this program's documents link to or take roles from."""
    return {each.prefix.partition(".")[0] or space for each in _links_and_roles(program)}


def _links_and_roles(program: Program) -> tuple[Linked | Role, ...]:
    if not isinstance(program, DocumentProgram):
        return ()
    return (*program.declaration.links, *program.declaration.roles)


def broken_links(space: str, programs: Mapping[str, Program]) -> list[BrokenLink]:
    """Return the broken links from and to a space. `programs` has the code of each space."""
    found = []
    for name, program in programs.items():
        for link in _links_and_roles(program):
            source, _, export = link.prefix.partition(".")
            source = source or name
            if space not in (name, source):
                continue
            if why := _misfit(name, source, export, programs.get(source), link):
                found.append(BrokenLink(name, link.name, f"{source}.{export}", why))
    return found


def _misfit(linking: str, space: str, name: str, source: Program | None, link: Linked | Role) -> str:
    """Explain why a link or role of the space `linking` would get no value. Returns "" if it is compatible."""
    if not isinstance(source, DocumentProgram):
        return f"space {space} is not deployed yet"
    if isinstance(link, Role):
        return _unshared(linking, space, name, source)
    export = next((export for export in source.declaration.exports if export.name == name), None)
    if export is None:
        return f"{space} does not export {name}"
    return unreadable(export.type, link.type, wire=True, texts=texts_of_link(space, linking))


def _unshared(using: str, space: str, name: str, source: DocumentProgram) -> str:
    """Explain why the space `using` cannot use a policy. Returns "" if it can."""
    policy = source.declaration.viewer_policies.get(name)
    if policy is None:
        return f"{space} has no policy {name}"
    if using not in (space, *spaces_sharing(policy)):
        return f"{space} does not share {name} with {using}"
    return ""
