"""Parses the types in a manifest: `Table[Bid]`, `dict[str, int]`, `Literal["new", "done"]`, `str | None`.

Types are parsed as Python expressions but never evaluated. They may use only `NAMED_TYPES`, the manifest's records, and the
forms in these examples. `state_type` checks whether the state can store a type.
"""

from __future__ import annotations

import ast
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final, Literal

from cluster.documents.state import OrderedSet, Table
from cluster.documents.state.values.annotations import NAMED_TYPES

_TAKING_OTHERS: Final[dict[str, Any]] = {each.__name__: each for each in (list, dict, tuple, Table, OrderedSet)}
TYPE_CHARACTERS_MAX: Final = 500


def parse_type(text: str, records: Mapping[str, type]) -> Any:
    """Parse a type expression. Raises ValueError."""
    if len(text) > TYPE_CHARACTERS_MAX:
        raise ValueError(f"a type must be at most {TYPE_CHARACTERS_MAX} characters")
    try:
        tree = ast.parse(text.strip(), mode="eval").body
    except (SyntaxError, ValueError):
        raise ValueError(f"{text!r} is not a valid type") from None
    return _type_of(tree, NAMED_TYPES | dict(records))


def _type_of(node: ast.expr, known: Mapping[str, Any]) -> Any:
    match node:
        case ast.Constant(value=None):
            return None
        case ast.Name(id=name) if name in known:
            return known[name]
        case ast.BinOp(left=left, op=ast.BitOr(), right=right):
            return _type_of(left, known) | _type_of(right, known)
        case ast.Subscript(value=ast.Name(id="Literal"), slice=inner):
            values = inner.elts if isinstance(inner, ast.Tuple) else [inner]
            return Literal[tuple(_constant_of(each) for each in values)]
        case ast.Subscript(value=ast.Name(id=name), slice=inner) if name in _TAKING_OTHERS:
            parts = inner.elts if isinstance(inner, ast.Tuple) else [inner]
            of = [... if isinstance(each, ast.Constant) and each.value is ... else _type_of(each, known) for each in parts]
            return _TAKING_OTHERS[name][tuple(of)]
    raise ValueError(f"{ast.unparse(node)} is not a known type")


def _constant_of(node: ast.expr) -> object:
    with suppress(ValueError):
        value: object = ast.literal_eval(node)
        if type(value) in (str, int, bool):
            return value
    raise ValueError(f"{ast.unparse(node)} is not a str, int or bool literal")
