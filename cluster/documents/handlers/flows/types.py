"""Serializes the types of containers in flow variables.

A list in a record or message validates and converts its elements, unlike a plain list. A flow that stores such a container must
therefore store its type too. A type description is either a type name, or a list of a tag and nested descriptions.
"""

from __future__ import annotations

import typing
from collections.abc import Mapping
from typing import Any, Final

from cluster.documents.state import OrderedSet, Record, StateType, state_type
from cluster.documents.state.types import OptionalType
from cluster.documents.state.values.annotations import NAMED_TYPES
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.lists import ListType
from cluster.documents.state.values.scalars import LiteralType
from cluster.documents.state.values.sets import OrderedSetType
from cluster.documents.state.values.tuples import FixedTupleType, TupleType

_NAMED: Final[dict[str, Any]] = {**NAMED_TYPES, "None": None}
_GENERIC: Final[dict[str, Any]] = {"list": list, "dict": dict, "ordered": OrderedSet, "tuple": tuple}


def describe(kind: StateType) -> Any:
    """Return the serializable description of a type."""
    match kind:
        case ListType():
            return ["list", describe(kind.item)]
        case DictType():
            return ["dict", describe(kind.key), describe(kind.value)]
        case OrderedSetType():
            return ["ordered", describe(kind.item)]
        case OptionalType():
            return ["optional", describe(kind.inner)]
        case LiteralType():
            return ["literal", *kind.options.values()]
        case TupleType():
            return ["items", describe(kind.item)]
        case FixedTupleType() if kind.of is tuple:
            return ["tuple", *map(describe, kind.items)]
    return kind.name


def empty_container(description: Any, classes: Mapping[str, type]) -> Any:
    """Create an empty container of the described type. Returns None if an upgrade removed a class that it refers to."""
    try:
        kind: Any = state_type(_annotation(description, classes), owner=Record)
    except (KeyError, TypeError):
        return None
    return kind.empty()


def _annotation(description: Any, classes: Mapping[str, type]) -> Any:
    if isinstance(description, str):
        return classes[description] if description in classes else _NAMED[description]
    tag, *parts = description
    if tag == "literal":
        return typing.Literal[tuple(parts)]
    inner = tuple([_annotation(part, classes) for part in parts])
    if tag == "optional":
        return inner[0] | None
    return _GENERIC["tuple"][inner[0], ...] if tag == "items" else _GENERIC[tag][inner]
