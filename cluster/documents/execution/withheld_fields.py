"""Withholds from a link the fields that its source's deployed code hides, but that the linking code would show.

That happens if the linking code has an older version or a base class of an exported record. A field that both sides hide
arrives as it is, so code that shares the source's records is unaffected.

A withheld field reads as its default. If it has none, or if the linking code may read the field, the whole copy is replaced by
`withheld_copy`, and reading the link fails: a default such as an empty list of banned users could widen access.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from cluster.documents import canonical_json
from cluster.documents.api.document import Document, anyone
from cluster.documents.api.policies import AllOf
from cluster.documents.declaration.link_uses import shown_links
from cluster.documents.handlers.links import WITHHELD, withheld_copy
from cluster.documents.state import StateType
from cluster.documents.state.record_redaction import redactor_of
from cluster.documents.state.types import MembersType
from cluster.documents.state.values.record import RecordType
from cluster.documents.stored_formats.rules import WITHHELD_LINK_FIELDS
from cluster.documents.views.contributions import members_of

if TYPE_CHECKING:
    from cluster.documents.declaration.declaration import Declaration
    from cluster.documents.declaration.links import Linked
    from cluster.documents.execution.program import DocumentProgram

Exposure = tuple[StateType, str]
"""A type of the linking code, and the name of a field that it would show."""


@dataclass(frozen=True, slots=True)
class _Withheld:
    """What one link may not hold. is_needed: whether its value is unusable without those fields."""

    type: StateType
    fields: frozenset[Exposure]
    is_needed: bool


@dataclass(frozen=True, slots=True)
class WithheldFields:
    """The fields to withhold from the links of one class, by prefix. Implements `runtime.LinkFilter`."""

    links: Mapping[str, Sequence[_Withheld]]

    def apply(self, source: str, value: bytes) -> bytes:
        """See runtime.LinkFilter."""
        for link in self.links.get(source.partition("/")[0], ()):
            names = sorted({name for _, name in link.fields if canonical_json.encode(name) + b":" in value})
            if not names or value.startswith(WITHHELD):
                continue
            decoded = canonical_json.decode(value)
            if not _remove(link.type, decoded, link.fields):
                continue
            value = withheld_copy(names) if link.is_needed else canonical_json.encode(decoded)
        return value


def guarded_links(declaration: Declaration) -> tuple[Linked, ...]:
    """Return the links whose values can have fields, and can reach a client."""
    if declaration.semantics < WITHHELD_LINK_FIELDS:
        return ()
    composed = [link for link in declaration.links if members_of(link.type.without_none)[1]]
    if not composed:
        return ()
    return tuple(link for link in shown_links(declaration) if link in composed)


def withheld_fields(program: DocumentProgram, sources: Mapping[str, Sequence[DocumentProgram]]) -> WithheldFields | None:
    """See runtime.Program.link_filter."""
    links: dict[str, list[_Withheld]] = {}
    for link in program.declaration.guarded_links:
        space, _, name = link.prefix.partition(".")
        exports = [each for source in sources[space] for each in source.declaration.exports if each.name == name]
        fields = frozenset(field for each in exports for field in _exposures(link.type, each.type, set()))
        if fields:
            links.setdefault(link.prefix, []).append(_Withheld(link.type, fields, _needs(program, fields)))
    return WithheldFields(links) if links else None


def _exposures(own: StateType, exported: StateType, seen: set[tuple[StateType, StateType]]) -> Iterator[Exposure]:
    """Yield the fields that `exported` hides from more viewers than `own`, which decodes the same JSON."""
    own = own.without_none
    exported = exported.without_none
    if (own, exported) in seen or redactor_of(exported, viewing=True) is None:
        return
    seen.add((own, exported))

    _, own_members = members_of(own)
    _, exported_members = members_of(exported)
    for name, kind in exported_members.items():
        if not name:  # the elements of a container, which may decode as the members of a record or tuple
            for member in own_members.values():
                yield from _exposures(member, kind, seen)
            continue
        counterpart = own_members.get(name) or own_members.get("")
        if counterpart is None or _visibility(own, name) == "private":
            continue
        if _visibility(exported, name) in ("public", _visibility(own, name)):
            yield from _exposures(counterpart, kind, seen)
        else:
            yield own, name


def _visibility(kind: StateType, name: str) -> str:
    """Return "public", "private", or a text that identifies the field's policy across bundles."""
    if not isinstance(kind, RecordType):
        return "public"
    visibility = kind.visibility_of(name, viewing=True)
    if isinstance(visibility, str):
        return visibility
    if visibility is anyone:
        return "public"
    policies = visibility.policies if isinstance(visibility, AllOf) else (visibility,)
    return "".join(inspect.getsource(each) if inspect.isfunction(each) else "nobody" for each in policies)


def _needs(program: DocumentProgram, fields: Iterable[Exposure]) -> bool:
    """Whether a default cannot stand in for one of these fields."""
    if program.engine:
        return True
    read = set(_attributes_read(program))
    return any(name in read or not (isinstance(kind, MembersType) and name in kind.defaults) for kind, name in fields)


def _attributes_read(program: DocumentProgram) -> Iterator[object]:
    """Yield the attributes that a bundle's code names, outside the other document classes."""
    own = program.declaration.cls
    others = {name for name, each in program.classes.items() if issubclass(each, Document) and not issubclass(own, each)}
    statements = [each for _, tree in program.sources for each in tree.body if getattr(each, "name", "") not in others]
    for node in (node for statement in statements for node in ast.walk(statement)):
        match node:
            case ast.Attribute(attr=name) | ast.Constant(name):
                yield name
            case ast.MatchClass(kwd_attrs=names):
                yield from names


def _remove(kind: StateType, value: Any, fields: frozenset[Exposure]) -> bool:
    """Remove fields from decoded JSON, and return whether it had any."""
    kind = kind.without_none
    if not isinstance(value, dict | list):
        return False
    _, members = members_of(kind)
    has_removed = False
    for name in list(value if isinstance(value, dict) else range(len(value))):
        if (kind, name) in fields:
            del value[name]
            has_removed = True
        elif (member := members.get(str(name)) or members.get("")) is not None:
            has_removed |= _remove(member, value[name], fields)
    return has_removed
