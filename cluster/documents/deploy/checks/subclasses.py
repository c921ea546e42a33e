"""Detects code that stores a record in a field declared with its base class: `self.shapes.append(Circle(1, 2))`.

A field stores only instances of exactly its declared class, so the command would fail. This check reports the error at
deployment if the source shows which class is stored.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from cluster.documents.deploy.checks.aliasing import item_of, stores
from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.source import walk
from cluster.documents.state import FieldSpec
from cluster.documents.state.values.record import RecordType


class ConstructorStore(NamedTuple):
    """A source line that stores the result of calling `called` in the field `target`."""

    line: int
    called: str
    target: str


def stored_new(function: ast.FunctionDef) -> Iterator[ConstructorStore]:
    """Yield the lines of a function that store the result of a call in a field."""
    for node in walk(function):
        for target, value in stores(node):
            stored = value.elts if isinstance(value, ast.List | ast.Tuple) else [value]
            for each in stored:
                if isinstance(each, ast.Call) and isinstance(each.func, ast.Name):
                    yield ConstructorStore(each.lineno, each.func.id, target)


def stored_subclasses(
    path: str, found: Iterable[ConstructorStore], fields: Mapping[str, FieldSpec], names: Mapping[str, object]
) -> Iterator[Finding]:
    """Yield findings for the lines of a file that store a record in a field of its base class.

    `names` is the module's scope.
    """
    for each in found:
        made = names.get(each.called)
        if isinstance(made, type) and each.target in fields:
            kind = fields[each.target].type
            kind = (item_of(kind) or kind).without_none
            if isinstance(kind, RecordType) and kind.record in made.__mro__[1:]:
                new = each.called
                held = kind.name
                reason = f"{each.target} is declared to hold {held} and cannot store its subclass {new}"
                instead = f"move the fields of {new} into {held} with an Enum for the kind, or use one field per class"
                yield Finding(path, each.line, "subclass", reason, instead)
