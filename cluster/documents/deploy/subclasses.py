"""Finds where code puts a record into a field of one of its base classes: `self.shapes.append(Circle(1, 2))`.

What is stored has the fields of the declared class, so the command would fail. Here the author learns it when the code is
deployed, if the source says what is stored.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from cluster.documents.deploy.findings import Finding
from cluster.documents.deploy.stored_twice import item_of, stores
from cluster.documents.source import walk
from cluster.documents.state import FieldSpec
from cluster.documents.state.record import RecordType


class StoredNew(NamedTuple):
    """A line that stores in a field what a call of this name returns."""

    line: int
    called: str
    target: str


def stored_new(function: ast.FunctionDef) -> Iterator[StoredNew]:
    """The lines of a function that store what a call returns."""
    for node in walk(function):
        for target, value in stores(node):
            for each in value.elts if isinstance(value, ast.List | ast.Tuple) else (value,):
                if isinstance(each, ast.Call) and isinstance(each.func, ast.Name):
                    yield StoredNew(each.lineno, each.func.id, target)


def stored_subclasses(
    path: str, found: Iterable[StoredNew], fields: Mapping[str, FieldSpec], names: Mapping[str, object]
) -> Iterator[Finding]:
    """Findings about those lines of a file that store a record in a field of a class from which it derives. names: those of
    its module.
    """
    for each in found:
        made = names.get(each.called)
        if isinstance(made, type) and each.target in fields:
            kind = fields[each.target].type
            kind = (item_of(kind) or kind).without_none
            if isinstance(kind, RecordType) and kind.record in made.__mro__[1:]:
                new, held = each.called, kind.name
                reason = f"{each.target} holds {held}, and {new} derives from it: a field holds no subclasses"
                instead = f"put what {new} has into {held}, with an Enum that tells the kinds, or keep a field for each class"
                yield Finding(path, each.line, "subclass", reason, instead)
