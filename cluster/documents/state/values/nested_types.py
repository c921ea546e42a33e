"""Finds the types that are nested in a state type."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from cluster.documents.state.types import MembersType, OptionalType, StateType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.lists import ListType
from cluster.documents.state.values.sets import OrderedSetType
from cluster.documents.state.values.table import TableType
from cluster.documents.state.values.tuples import FixedTupleType, TupleType


def inner_types(kind: StateType) -> list[StateType]:
    """Return the types nested directly in a type. Key types are omitted, because keys cannot be blobs or tables."""
    if isinstance(kind, MembersType):
        return list(kind.fields.values())
    if isinstance(kind, OptionalType):
        return [kind.inner]
    if isinstance(kind, FixedTupleType):
        return list(kind.items)
    if isinstance(kind, ListType | TupleType | OrderedSetType):
        return [kind.item]
    if isinstance(kind, DictType):
        return [kind.value]
    return [kind.row] if isinstance(kind, TableType) else []


def types_within(
    kinds: Iterable[StateType], inner: Callable[[StateType], Iterable[StateType]] = inner_types
) -> list[StateType]:
    """Return these types and all types nested in them, once each and breadth first.

    inner: returns the types to visit directly below a type.
    """
    found = list(dict.fromkeys(kinds))
    seen = set(found)
    for kind in found:  # the list grows during iteration
        for part in inner(kind):
            if part not in seen:
                seen.add(part)
                found.append(part)
    return found
