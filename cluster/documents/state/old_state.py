"""Loads the old state as instances of the new code's classes, for use by upgrade hooks.

A hook compares and copies the values in `before`: `before.state == State.OPEN`, `self.levels["buy"] = before.bids`. Both
operations need instances of the new classes, but the old state was written by old classes with the same names. A record, named
tuple, frozen class or Enum is therefore loaded as the new class if that class can represent every old value.

Invariant: an instance of a new class is fully valid for that class. A value keeps its old class if the new class removed or
changed something, if it is a record that has its own conversion hook, or if it is a key that would collide with another key in
the new class.
"""

from __future__ import annotations

import copy
import enum
from collections.abc import Mapping, Set
from dataclasses import replace
from typing import Any

from cluster.documents.state.conversion import PARTS, describe_renumbering, members
from cluster.documents.state.root import FieldSpec
from cluster.documents.state.types import MembersType, OptionalType, StateType
from cluster.documents.state.values.annotations import state_type
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.record import Record, RecordType
from cluster.documents.state.values.scalars import EnumType
from cluster.documents.state.values.sets import OrderedSet, OrderedSetType
from cluster.documents.state.values.table import TableType
from cluster.documents.state.values.tuples import FixedTupleType, TupleType
from cluster.documents.stored_formats.rules import MERGED_ENUM_KEYS


class _RenewedEnum(EnumType):
    """The state type with which an upgrade loads the values of an old Enum as members of the new version of that Enum.

    Members are matched by name, and renamed members by value. Removed members remain members of the old Enum.
    """

    __slots__ = ()

    def __init__(self, old: EnumType, new: type[enum.Enum]) -> None:
        super().__init__(old.of)
        known = {member.name for member in old.of}
        renamed = {
            member.value: member
            for member in new
            if isinstance(member.value, str | int) and member.name not in known and not self.by_name
        }
        self.members = {
            value: new.__members__.get(member.name, renamed.get(value, member)) for value, member in old.members.items()
        }

    def admit(self, value: Any, depth: int = 0) -> enum.Enum:
        found = self.from_plain(self.to_plain(value))
        if found is not value and not isinstance(value, self.of):
            raise ValueError(f"the old {self.name} had no {value.name}")
        return found

    def to_plain(self, value: Any) -> str | int:
        return super().to_plain(self.of.__members__.get(value.name, value))


class _RenewedSet(OrderedSetType):
    """The state type with which an upgrade loads an old set whose distinct values may be equal in the new code.

    This happens when two members of an Enum become aliases of each other. Of several equal values, the set keeps the first.
    """

    __slots__ = ()

    def from_plain(self, plain: Any) -> OrderedSet[Any]:
        return self.make(self.item.from_plains(plain))


class OldStateTypes:
    """A resolver for the state types with which an upgrade loads the old state.

    classes: the new code's classes, by name.
    hooked: the record classes that upgrade hooks build from old records.
    semantics: the bundle format of the new code.
    """

    def __init__(self, classes: Mapping[str, type], hooked: Set[type[Record]], semantics: int) -> None:
        self._classes = classes
        self._hooked = hooked
        self._semantics = semantics
        self._made: dict[int, StateType] = {}  # by the id of the old type

    def fields(self, old: Mapping[str, FieldSpec]) -> dict[str, FieldSpec]:
        """Return the old document's field specs, adapted to load instances of the new classes."""
        return {name: self._field(spec) for name, spec in old.items()}

    def _field(self, spec: FieldSpec) -> FieldSpec:
        kind = self._renew_type(spec.type)
        if spec.default is None or spec.name.startswith("-"):
            return replace(spec, type=kind)
        return replace(spec, type=kind, default=None, has_default=False)  # the default has an old class; the dump has a value

    def _renew_type(self, kind: StateType) -> StateType:
        if id(kind) not in self._made:
            new = self._new_type(kind)
            self._made[id(kind)] = new or copy.copy(kind)  # stored before its components: a record may contain itself
            if new is None:
                self._renew_parts(kind, self._made[id(kind)])
        return self._made[id(kind)]

    def _new_type(self, old: StateType) -> StateType | None:
        """Return the type of the same-named new class if it is compatible, an adapter type, or None."""
        if isinstance(old, OrderedSetType):
            return _RenewedSet(self._renew_type(old.item))
        cls = self._classes.get(old.name)
        if isinstance(old, EnumType) and cls is not None and issubclass(cls, enum.Enum):
            return _RenewedEnum(old, cls)
        if cls is None or not isinstance(old, MembersType | FixedTupleType):
            return None
        try:
            new = state_type(cls, owner=cls)
        except (TypeError, ValueError):  # the state cannot hold the new class
            return None
        return new if self._takes_all(old, new, set()) else None

    def _takes_all(self, old: StateType, new: StateType, compared: set[tuple[int, int]]) -> bool:
        """Return whether the new type can load every value of the old type without losing data.

        compared: the pairs that are already being compared.
        """
        if isinstance(new, OptionalType):
            old = old.without_none
            new = new.inner
        if (id(old), id(new)) in compared:
            return True
        compared.add((id(old), id(new)))

        if type(old) is not type(new) or (isinstance(new, RecordType) and new.record in self._hooked):
            return False
        before = members(old)
        after = members(new)
        if before is not None and after is not None:
            return before.keys() <= after.keys() and not describe_renumbering(old, new)

        if isinstance(old, MembersType) and isinstance(new, MembersType):
            added = new.fields.keys() - old.fields.keys()
            pairs = [(kind, new.fields.get(name)) for name, kind in old.fields.items()]
            return added <= new.defaults.keys() and all(
                after is not None and self._takes_all(before, after, compared) for before, after in pairs
            )
        if isinstance(old, FixedTupleType) and isinstance(new, FixedTupleType):
            return old.names == new.names and all(
                self._takes_all(one, other, compared) for one, other in zip(old.items, new.items, strict=True)
            )

        parts = [(getattr(old, part), getattr(new, part)) for part in PARTS if isinstance(getattr(old, part, None), StateType)]
        return all(self._takes_all(one, other, compared) for one, other in parts) if parts else old.name == new.name

    def _renew_parts(self, kind: StateType, copied: Any) -> None:
        for part in PARTS:
            if isinstance(getattr(kind, part, None), StateType):
                setattr(copied, part, self._renew_type(getattr(kind, part)))
        if isinstance(kind, FixedTupleType):
            copied.items = tuple([self._renew_type(item) for item in kind.items])
        if isinstance(kind, MembersType):
            copied.fields = {name: self._renew_type(each) for name, each in kind.fields.items()}
        if isinstance(kind, RecordType):
            copied.sort_fields()

        if isinstance(kind, TableType) and kind.key_field is not None:
            if self._loses_keys(kind.name_type):
                copied.row = copy.copy(copied.row)
                copied.row.fields = copied.row.fields | {kind.key_field: kind.name_type}
                copied.row.sort_fields()
            copied.name_type = copied.row.fields[kind.key_field]
        if isinstance(kind, DictType) and self._loses_keys(kind.key):
            copied.key = kind.key

    def _loses_keys(self, key: StateType) -> bool:
        """Return whether two old keys may collide as new keys. Before bundle format 3, only the last such entry is kept."""
        new = self._renew_type(key)
        if isinstance(new, _RenewedEnum):
            return self._semantics >= MERGED_ENUM_KEYS and len(set(new.members.values())) < len(new.members)
        if isinstance(key, FixedTupleType):
            return any(map(self._loses_keys, key.items))
        return isinstance(key, TupleType) and self._loses_keys(key.item)
