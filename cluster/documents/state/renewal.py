"""Reads the state of old code as values of the new code's classes, for upgrade hooks.

A hook compares and copies what it finds in `before`: `before.state == State.OPEN`, `self.levels["buy"] = before.bids`. Both
need classes of the new code, and the old state was written with classes of the same names. So a record, a named tuple, a frozen
class or an Enum is read as the new one, if that takes everything that the old one could hold.

Invariant: a value of a new class fits it entirely. Where the new class has lost or changed something, values stay of the old
class; so do records that a hook of their own converts, and keys of which the new class would make one.
"""

from __future__ import annotations

import copy
import enum
from collections.abc import Mapping, Set
from dataclasses import replace
from typing import Any

from cluster.documents.state.annotations import state_type
from cluster.documents.state.conversion import PARTS, members, renumbered
from cluster.documents.state.dicts import DictType
from cluster.documents.state.record import Record, RecordType
from cluster.documents.state.root import FieldSpec
from cluster.documents.state.scalars import EnumType
from cluster.documents.state.sets import OrderedSet, OrderedSetType
from cluster.documents.state.table import TableType
from cluster.documents.state.tuples import FixedTupleType, TupleType
from cluster.documents.state.types import MembersType, OptionalType, StateType


class _RenewedEnum(EnumType):
    """An old Enum whose values are read as members of the new Enum of that name: those of the same name, and renamed ones by
    their value. Those that are gone stay old members.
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
    """An old set. Its values may be the same in the new code, as two names of one member of an Enum are: it keeps the first."""

    __slots__ = ()

    def from_plain(self, plain: Any) -> OrderedSet[Any]:
        return self.make(self.item.from_plains(plain))


class Renewal:
    """Finds the types with which the state of old code is read.

    classes: of the new code, by name. hooked: the records that hooks make from old ones. semantics: the rules of the new code.
    """

    def __init__(self, classes: Mapping[str, type], hooked: Set[type[Record]], semantics: int) -> None:
        self._classes = classes
        self._hooked = hooked
        self._semantics = semantics
        self._made: dict[int, StateType] = {}  # by the id of the old type

    def fields(self, old: Mapping[str, FieldSpec]) -> dict[str, FieldSpec]:
        """The fields of an old document, to be read with new classes."""
        return {name: self._field(spec) for name, spec in old.items()}

    def _field(self, spec: FieldSpec) -> FieldSpec:
        kind = self._renewed(spec.type)
        if spec.default is None or spec.name.startswith("-"):
            return replace(spec, type=kind)
        return replace(spec, type=kind, default=None, has_default=False)  # it is of the old classes, and the dump has a value

    def _renewed(self, kind: StateType) -> StateType:
        if id(kind) not in self._made:
            new = self._new_type(kind)
            self._made[id(kind)] = new or copy.copy(kind)  # stored before its parts: a record may contain itself
            if new is None:
                self._renew_parts(kind, self._made[id(kind)])
        return self._made[id(kind)]

    def _new_type(self, old: StateType) -> StateType | None:
        """The type of the new class of that name, if it fits, or one that reads the old values as new ones."""
        if isinstance(old, OrderedSetType):
            return _RenewedSet(self._renewed(old.item))
        cls = self._classes.get(old.name)
        if isinstance(old, EnumType) and cls is not None and issubclass(cls, enum.Enum):
            return _RenewedEnum(old, cls)
        if cls is None or not isinstance(old, MembersType | FixedTupleType):
            return None
        try:
            new = state_type(cls, owner=cls)
        except (TypeError, ValueError):  # the new class is none that state can hold
            return None
        return new if self._takes_all(old, new, set()) else None

    def _takes_all(self, old: StateType, new: StateType, compared: set[tuple[int, int]]) -> bool:
        """Whether the new type reads all values of the old one, and has a place for everything in them.

        compared: pairs that are being compared already.
        """
        if isinstance(new, OptionalType):
            old, new = old.without_none, new.inner
        if (id(old), id(new)) in compared:
            return True
        compared.add((id(old), id(new)))
        if type(old) is not type(new) or (isinstance(new, RecordType) and new.record in self._hooked):
            return False
        before, after = members(old), members(new)
        if before is not None and after is not None:
            return before.keys() <= after.keys() and not renumbered(old, new)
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
                setattr(copied, part, self._renewed(getattr(kind, part)))
        if isinstance(kind, FixedTupleType):
            copied.items = tuple([self._renewed(item) for item in kind.items])
        if isinstance(kind, MembersType):
            copied.fields = {name: self._renewed(each) for name, each in kind.fields.items()}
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
        """Whether two old keys may be one new key. Code before format 3 finds only the last of their entries."""
        new = self._renewed(key)
        if isinstance(new, _RenewedEnum):
            return self._semantics >= 3 and len(set(new.members.values())) < len(new.members)
        if isinstance(key, FixedTupleType):
            return any(map(self._loses_keys, key.items))
        return isinstance(key, TupleType) and self._loses_keys(key.item)
