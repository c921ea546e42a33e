"""Copies a document's state into the classes that a test imported.

A node runs its own copy of each class, enum and record. A check that compared the node's `Door.OPEN` with the test's would
never find them equal, and `assert bank.door != Door.OPEN` would always pass.

Invariant: neither the test's classes nor the node's are changed.
"""

from __future__ import annotations

import inspect
from functools import cache
from typing import Any, NamedTuple, get_type_hints

from cluster.documents.api.document import Document, FieldDescriptor
from cluster.documents.declaration.links import Linked
from cluster.documents.declaration.presence import Unreadable
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.sandbox.author_types import TYPES_BY_GUARD
from cluster.documents.state import FieldOptions, FieldSpec, Journal, StateRoot, field_spec, state_type
from cluster.documents.state.blob_store import BlobFields, DocumentBlobs
from cluster.documents.state.values.table import SentTableType, TableType
from cluster.documents.verdicts import NO_CALLER


class _Layout(NamedTuple):
    """A class whose attributes read a state, and the fields of that state."""

    cls: type[Document]
    fields: dict[str, FieldSpec]
    blobs: BlobFields


def copy_as(cls: type[Document], program: DocumentProgram, dump: bytes) -> Document:
    """Load a dump as a read-only instance of `cls`. `program` is what nodes run for that class."""
    layout = _layout_of(cls, program)
    journal = Journal()
    root = StateRoot(layout.fields, journal, is_new=False)
    root.load(dump)
    if layout.blobs.fields:
        DocumentBlobs(layout.blobs, root, journal)  # attaches their contents

    document = object.__new__(layout.cls)
    document._moot_root = root
    document._moot_caller = NO_CALLER
    return document


@cache
def _layout_of(cls: type[Document], program: DocumentProgram) -> _Layout:
    declaration = program.declaration
    if cls is declaration.cls or declaration.engine:  # a WebAssembly module has no Python types to import
        return _Layout(declaration.cls, declaration.fields, declaration.blobs)

    declared = {name: _field_of(cls, name) for name in declaration.fields if name.isidentifier()}
    members: dict[str, Any] = {name: FieldDescriptor(name) for name in declared}
    members |= {link.name: _link_of(cls, link) for link in declaration.links}
    if declaration.presence is not None:
        members[declaration.presence.name] = Unreadable(declaration.presence.name, None)
    members |= {"__module__": cls.__module__, "__qualname__": cls.__qualname__}
    fields = declaration.fields | declared
    return _Layout(type(cls)(cls.__name__, (cls,), members), fields, BlobFields(fields))  # type: ignore[misc]


def _field_of(cls: type[Document], name: str) -> FieldSpec:
    owner = next(kind for kind in cls.__mro__ if name in inspect.get_annotations(kind))
    values = (_as_written(vars(kind).get(name)) for kind in cls.__mro__)
    options = next((each for each in values if isinstance(each, FieldOptions)), FieldOptions())
    return field_spec(name, inspect.get_annotations(owner)[name], options, owner=owner)


def _as_written(value: object) -> object:
    """Return the value that a class body has for a field. Loading a class replaces it with a descriptor."""
    while isinstance(value, FieldDescriptor):
        value = value._moot_declared
    return value


def _link_of(cls: type[Document], deployed: Linked) -> Linked:
    member = inspect.getattr_static(cls, deployed.name)
    link = member._link if isinstance(member, Linked) else member
    annotation = get_type_hints(link.export, include_extras=True)["return"]
    kind = state_type(TYPES_BY_GUARD.get(annotation, annotation), owner=cls)
    if isinstance(kind, TableType):
        kind = SentTableType(kind.row)
    return Linked(deployed.name, link, deployed.prefix, kind)
