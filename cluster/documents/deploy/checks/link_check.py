"""Checks links and remote policies against the exports and policies of other spaces, using the code of both.

Spaces are deployed independently. If an export is removed or changes its type, links to it silently become empty. So does
a remote policy whose policy is missing or not shared. A deployment that causes this needs consent.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from cluster.documents.api.document import spaces_sharing
from cluster.documents.api.remote_policies import RemotePolicy
from cluster.documents.declaration.compatibility import texts_of_link, unreadable
from cluster.documents.declaration.links import Linked
from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Program


@dataclass(frozen=True, slots=True)
class BrokenLink:
    """A link or remote policy that never receives a value, because its source is missing or does not fit.

    space, link: the linking space and the name of the link.
    export: the link's target, as `space.name`.
    """

    space: str
    link: str
    export: str
    why: str


def may_link(bundle: bytes) -> bool:
    """Whether a bundle may have links or remote policies. This cheap test avoids compiling most bundles."""
    return any(word in bundle for word in (b"link", b"policy_of", b"roles"))


def sources_of(space: str, program: Program) -> set[str]:
    """Return the spaces that this program's documents link to or take remote policies from."""
    return {each.prefix.partition(".")[0] or space for each in _links_and_policies(program)}


def _links_and_policies(program: Program) -> tuple[Linked | RemotePolicy, ...]:
    if not isinstance(program, DocumentProgram):
        return ()
    return (*program.declaration.links, *program.declaration.remote_policies)


def broken_links(space: str, programs: Mapping[str, Program]) -> list[BrokenLink]:
    """Return the broken links from and to a space. `programs` has the code of each space."""
    found = []
    for name, program in programs.items():
        for link in _links_and_policies(program):
            source, _, export = link.prefix.partition(".")
            source = source or name
            if space not in (name, source):
                continue
            if why := _misfit(name, source, export, programs.get(source), link):
                found.append(BrokenLink(name, link.name, f"{source}.{export}", why))
    return found


def changes_exports(before: Program, after: Program) -> bool:
    """Whether new code removes an export or changes its type."""
    new = _export_schemas(after)
    return any(new.get(name) != schema for name, schema in _export_schemas(before).items())


def _export_schemas(program: Program) -> dict[str, object]:
    if not isinstance(program, DocumentProgram):
        return {}
    schemas: dict[str, object] = {}
    for export in program.declaration.exports:
        definitions: dict[str, Any] = {}
        schemas[export.name] = export.type.json_schema(definitions), definitions
    return schemas


def links_newly_broken(space: str, before: Program | None, after: Program, others: Mapping[str, Program]) -> list[str]:
    """Describe the links that new code breaks between a space and others. It reveals no detail of the others' code."""
    if not isinstance(after, DocumentProgram):
        return []
    earlier = {**others} if before is None else {**others, space: before}
    known = {(each.space, each.link, each.export) for each in broken_links(space, earlier)}
    findings = []
    for each in broken_links(space, {**others, space: after}):
        source, _, export = each.export.partition(".")
        if (each.space, each.link, each.export) in known or source not in (space, *others):
            continue
        if each.space == space:
            reason = f"{each.link} would get no value, because the code of {source} does not provide {export} in that form"
            findings.append(Finding(*after.place_of(each.link), "broken-link", reason, f"deploy {source} first"))
        else:
            reason = f"the code of another space uses {export}, and would get no value"
            findings.append(Finding(*after.place_of(export), "broken-link", reason, "keep it until that code has changed"))
    return list(dict.fromkeys(map(str, findings)))


def _misfit(linking: str, space: str, name: str, source: Program | None, link: Linked | RemotePolicy) -> str:
    """Explain why a link or remote policy of the space `linking` would get no value. Returns "" if it is compatible."""
    if not isinstance(source, DocumentProgram):
        return f"space {space} is not deployed yet"
    if isinstance(link, RemotePolicy):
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
