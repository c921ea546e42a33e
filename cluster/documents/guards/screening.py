"""Finds the guarded values (see origins.py) in a value that leaves a document, and withholds them from its JSON form.

The search runs once, while the value's objects exist. Its result then screens the JSON form for any number of recipients.

A hidden value becomes null where it is optional, and a hidden collection is empty. Otherwise the nearest enclosing collection
omits the entry, or the nearest enclosing optional value becomes null. A tuple of fixed length is treated like a record.

Invariant: a screened form contains no part of a value whose check failed. Screening never modifies the form that it is given.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from itertools import count
from typing import Any, Final

from cluster.documents.guards.origins import Check, Origins, Passes
from cluster.documents.meter import METER
from cluster.documents.state.node import Node
from cluster.documents.state.types import OptionalType, StateType
from cluster.documents.state.values.dicts import Dict, DictType, Keyed
from cluster.documents.state.values.lists import List, ListType
from cluster.documents.state.values.record import Record, record_type_of
from cluster.documents.state.values.table import Table
from cluster.documents.state.values.tuples import FixedTupleType, TupleType

_HIDDEN: Final = object()
_COLLECTIONS: Final = (List, Keyed, list, tuple, dict)
_MAY_HOLD_NODES: Final = (Node, list, tuple, dict)


class UntypedRecord(dict[str, Any]):
    """A JSON object that stands for a record, so that it is withheld instead of emptied."""

    __slots__ = ()


@dataclass(slots=True, frozen=True)
class Guarded:
    """A value that is guarded, or that contains guarded values.

    checks: those that its enclosing values do not already have.
    parts: a record's guarded fields by name, or the guarded entries of a collection or tuple by position.
    """

    checks: tuple[Check, ...]
    parts: dict[str | int, Guarded]
    is_optional: bool
    is_collection: bool

    def all_checks(self) -> Iterator[Check]:
        """Yield the checks of this value and of its parts."""
        yield from self.checks
        for part in self.parts.values():
            yield from part.all_checks()

    def screen(self, form: Any, passes: Passes) -> Any:
        """Return the value's JSON form without its hidden parts. Raises ValueError if nothing can take their place."""
        shown = self._screen(form, cache(passes))
        if shown is _HIDDEN:
            raise ValueError(
                "the value holds stored data that a policy hides from its recipient: "
                "send it in a list or as an optional value, or write disclose=True"
            )
        return shown

    def screen_or_null(self, form: Any, passes: Passes) -> Any:
        """Like `screen`, but the result is null instead of an error."""
        shown = self._screen(form, cache(passes))
        return None if shown is _HIDDEN else shown

    def _screen(self, form: Any, passes: Passes) -> Any:
        if not all(map(passes, self.checks)):
            shown = type(form)() if self.is_collection and not self.is_optional else _HIDDEN
        elif not self.parts:
            shown = form
        elif self.is_collection:
            shown = self._screen_entries(form, passes)
        else:
            shown = self._screen_fields(form, passes)
        return None if shown is _HIDDEN and self.is_optional else shown

    def _screen_entries(self, form: Any, passes: Passes) -> Any:
        entries = list(form.values() if isinstance(form, dict) else form)
        for at, entry in enumerate(entries):
            if at in self.parts:
                entries[at] = self.parts[at]._screen(entry, passes)
        if isinstance(form, dict):
            return {name: entry for name, entry in zip(form, entries, strict=True) if entry is not _HIDDEN}
        return [entry for entry in entries if entry is not _HIDDEN]

    def _screen_fields(self, form: Any, passes: Passes) -> Any:
        shown = form.copy()
        members = form.items() if isinstance(form, dict) else enumerate(form)
        for name, member in members:
            if name in self.parts:
                shown[name] = self.parts[name]._screen(member, passes)
                if shown[name] is _HIDDEN:
                    return _HIDDEN
        return shown


def find_guarded(value: object, kind: StateType | None = None) -> Guarded | None:
    """Return the guarded parts of a value, or None if it has none or the run does not track origins.

    The caller has charged for a traversal, which also bounds the depth.

    kind: the declared type, which tells where the value is optional. The value need not have been validated.
    """
    origins: Origins | None = METER.origins
    if origins is None:
        return None
    return _find(value, kind, (), origins)


def find_in_result(value: object, kind: StateType) -> Guarded | None:
    """Like `find_guarded`, for the value that ends a run. Tracking stops, because validation will copy the value."""
    if METER.origins is None:
        raise RuntimeError("the result cannot be screened, because the origins of its values were not tracked")
    guarded = find_guarded(value, kind)
    METER.origins = None
    return guarded


def _find(value: object, kind: StateType | None, outer: tuple[Check, ...], origins: Origins) -> Guarded | None:
    checks = tuple([check for check in origins.checks_of(value) if check not in outer])
    declared = kind and kind.without_none

    parts = {}
    for step, part, part_kind in _parts_of(value, declared):
        if isinstance(part, _MAY_HOLD_NODES) and (found := _find(part, part_kind, outer + checks, origins)) is not None:
            parts[step] = found

    if not checks and not parts:
        return None
    is_fixed = isinstance(value, UntypedRecord) or isinstance(declared, FixedTupleType)
    is_collection = isinstance(value, _COLLECTIONS) and not is_fixed
    return Guarded(checks, parts, isinstance(kind, OptionalType), is_collection)


def _parts_of(value: object, declared: StateType | None) -> Iterable[tuple[str | int, object, StateType | None]]:
    """Return the children of a value in the order of its JSON form, each with its name or position and its type."""
    if isinstance(value, Record):
        record_type = record_type_of(type(value))
        return [(name, value.__dict__[name], record_type.fields[name]) for name in record_type.parts]
    if isinstance(value, UntypedRecord):
        return [(name, member, None) for name, member in value.items()]

    entries: object = value._items if isinstance(value, List | Dict | Table) else value
    if isinstance(entries, dict):
        entries = list(entries.values())
    if not isinstance(entries, list | tuple):
        return ()

    if isinstance(declared, FixedTupleType):
        return zip(count(), entries, declared.items, strict=False)  # validation rejects another length

    entry_kind = None
    if isinstance(declared, ListType | TupleType):
        entry_kind = declared.item
    elif isinstance(declared, DictType):
        entry_kind = declared.value
    return [(at, entry, entry_kind) for at, entry in enumerate(entries)]
