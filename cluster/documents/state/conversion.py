"""How a value of an old class becomes one of a new class, when a document gets new code.

What loses nothing needs no code of the author:

    T                               T | None
    int                             Decimal, Tally
    str, Enum, Literal, Principal, UUID, date, Text      str
    str                             Text
    list, OrderedSet, tuple[T, ...] list, tuple[T, ...]
    Enum, Literal                   one that has all its members, and gives none of their values to another one
    a record or a frozen class      one whose new fields have defaults; `was` names renamed ones
    a NamedTuple                    one that begins with the same names, and whose others have defaults

The same holds inside of containers, records and optional values. For a record, the author may write a hook: it takes the old
one and returns the new one.

Invariant: `find` promises for all values of a type, and looks at none.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Mapping
from decimal import Decimal
from typing import Any, Final

from cluster.documents.meter import METER
from cluster.documents.state.dicts import Dict, DictType
from cluster.documents.state.frozen import FrozenType
from cluster.documents.state.lists import List, ListType
from cluster.documents.state.places import place
from cluster.documents.state.record import Record, RecordType, new_record
from cluster.documents.state.scalars import (
    DateType,
    DecimalType,
    EnumType,
    IntType,
    LiteralType,
    PrincipalType,
    StrType,
    UuidType,
)
from cluster.documents.state.sets import OrderedSetType
from cluster.documents.state.table import Table, TableType
from cluster.documents.state.tally import TallyType
from cluster.documents.state.text import TextType
from cluster.documents.state.tuples import FixedTupleType, TupleType
from cluster.documents.state.types import MembersType, OptionalType, StateType

Convert = Callable[[Any], Any]
"""From an old value to a free new one."""
RowHook = Callable[[Any], Record]
"""From an old record to a new one."""

PARTS: Final = ("item", "key", "value", "row", "inner")
"""Attributes in which a type keeps the types that it is made of."""


class Unconvertible(Exception):
    """A type cannot follow another without the author's help. The text says why.

    instead: what to write so that no help is needed, if that is easy.
    """

    def __init__(self, why: str, instead: str = "") -> None:
        super().__init__(why)
        self.instead = instead


class Conversion:
    """convert: from an old value to a new one. readable: the new type reads what the old one stored, apart from its parts.
    parts: how these are converted.
    """

    __slots__ = ("convert", "parts", "readable")

    def __init__(self, convert: Convert, *, readable: bool = False, parts: Iterable[Conversion] = ()) -> None:
        self.convert = convert
        self.readable = readable
        self.parts = tuple(parts)

    def is_needed(self) -> bool:
        """Whether there is anything that the new type does not read."""
        found, pending = {id(self)}, [self]
        while pending:
            one = pending.pop()
            if not one.readable:
                return True
            new = {id(part): part for part in one.parts if id(part) not in found}  # a record may contain itself
            found.update(new)
            pending += new.values()
        return False

    def __call__(self, value: Any) -> Any:
        """The new value."""
        return self.convert(value)


def _itself(value: Any) -> Any:
    return value


READABLE: Final = Conversion(_itself, readable=True)
_ORDERED: Final = (ListType, TupleType, OrderedSetType)
_CHANGED: Final[dict[tuple[type, type], Conversion]] = {
    (IntType, DecimalType): Conversion(Decimal),
    (PrincipalType, StrType): Conversion(str, readable=True),
    (DateType, StrType): Conversion(str, readable=True),
    (UuidType, StrType): Conversion(str),
    (TextType, StrType): Conversion(str),
}


def alike(kind: StateType, fields: Mapping[str, StateType], others: Container[str]) -> tuple[str, ...]:
    """Those of `fields` that are of this type and that `others` do not have: a renamed field is among them."""
    return tuple(
        name for name, each in fields.items() if name not in others and type(each) is type(kind) and each.name == kind.name
    )


def renamed(names: Iterable[str]) -> str:
    """What to write on a new field that may have had one of these names; empty if there are none."""
    return " or ".join([f'was="{name}"' for name in names])


def for_new_field(names: Iterable[str]) -> str:
    """What to do about a new field without a default, which may have had one of these names."""
    was = renamed(names)
    return f"write {was} if that was its name, or give it a default" if was else "give it a default"


class Conversions:
    """Finds how values are converted. hooks: the author's, by the record that they return.

    dropped: fields of records that end, such as `Bid.cents`, and new ones of the same type.
    """

    def __init__(self, hooks: Mapping[type[Record], RowHook]) -> None:
        self.dropped: dict[str, tuple[str, ...]] = {}
        self._hooks = hooks
        self._found: dict[tuple[int, int], Conversion] = {}

    def find(self, old: StateType, new: StateType) -> Conversion:
        """How values of `old` become values of `new`. Raises Unconvertible."""
        found = self._found.get((id(old), id(new)))
        if found is None:
            known = len(self._found)
            found = self._found[id(old), id(new)] = Conversion(_itself)  # stored first: a record may contain itself
            try:
                made = self._make(old, new)
            except Unconvertible:
                while len(self._found) > known:  # what was found since may be made of this one
                    self._found.popitem()
                raise
            found.convert, found.readable, found.parts = made.convert, made.readable, made.parts
        return found

    def _make(self, old: StateType, new: StateType) -> Conversion:
        if isinstance(new, OptionalType):
            inner = self.find(old.without_none, new.inner)
            return Conversion(lambda value: None if value is None else inner(value), readable=True, parts=(inner,))
        if isinstance(old, MembersType) and isinstance(new, MembersType):
            return self._members(old, new)
        if isinstance(new, TableType) and isinstance(old, TableType):
            return self._table(old, new)
        if (
            isinstance(old, _ORDERED)
            and isinstance(new, _ORDERED)
            and (type(old) is type(new) or type(new) is not OrderedSetType)
        ):
            return self._sequence(old, new)
        if isinstance(old, DictType) and isinstance(new, DictType):
            key, value = self.find(old.key, new.key), self.find(old.value, new.value)
            return Conversion(
                lambda held: Dict(new, {key(name): value(item) for name, item in held._items.items()}),
                readable=True,
                parts=(key, value),
            )
        if isinstance(old, FixedTupleType) and isinstance(new, FixedTupleType):
            return self._fixed_tuple(old, new)
        return _plain(old, new)

    def _fixed_tuple(self, old: FixedTupleType, new: FixedTupleType) -> Conversion:
        """Values of a NamedTuple are stored without their names, so each name keeps its place."""
        count = len(old.items)
        moved = old.of is not tuple and new.of is not tuple and old.names != new.names[:count]
        if moved or not 0 <= len(new.items) - count <= len(new.defaults):
            raise Unconvertible(f"it was {shown(old)} and is {shown(new)}")
        parts = [self.find(one, other) for one, other in zip(old.items, new.items, strict=False)]
        return Conversion(
            lambda held: new.filled([part(item) for part, item in zip(parts, held, strict=True)], count),
            readable=True,
            parts=parts,
        )

    def _sequence(self, old: Any, new: Any) -> Conversion:
        item = self.find(old.item, new.item)

        def convert(held: Any) -> Any:
            items = [item(each) for each in (held if isinstance(held, tuple) else held._items)]
            return List(new, items) if isinstance(new, ListType) else new.make(items)

        return Conversion(convert, readable=True, parts=(item,))

    def _members(self, old: MembersType, new: MembersType) -> Conversion:
        hook = self._hooks.get(new.record) if isinstance(new, RecordType) else None
        if hook is not None:
            return Conversion(lambda value: new.admit(hook(value)))
        sources: dict[str, str] = {}
        parts: dict[str, Conversion] = {}
        for name, kind in new.fields.items():
            source = source_of(old, new, name)
            if source not in old.fields:
                if name not in new.defaults:
                    known = "is new and has no default" if source == name else f"was no {source} before"
                    raise Unconvertible(f"{new.name}.{name} {known}", for_new_field(alike(kind, old.fields, new.fields)))
                continue
            if source in sources.values():
                raise Unconvertible(f"two fields of {new.name} were {source}")
            try:
                parts[name] = self.find(old.fields[source], kind)
            except Unconvertible as error:
                raise Unconvertible(f"{new.name}.{name}: {error}", error.instead) from None
            sources[name] = source
        kept = set(sources.values())
        self.dropped |= {
            f"{old.name}.{name}": tuple(f"{new.name}.{one}" for one in alike(each, new.fields, sources))
            for name, each in old.fields.items()
            if name not in kept
        }

        def convert(value: Any) -> Any:
            values = {name: part(getattr(value, sources[name])) for name, part in parts.items()}
            return made_of(new, {name: values[name] if name in values else new.default_of(name) for name in new.fields})

        return Conversion(convert, readable=all(sources[name] == name for name in parts), parts=parts.values())

    def _table(self, old: TableType, new: TableType) -> Conversion:
        row, key = self.find(old.row, new.row), new.key_field
        hooked = new.row.record in self._hooks
        if key is None:
            if old.key_field is not None:
                raise Unconvertible("its rows have another key")
        elif not hooked and source_of(old.row, new.row, key) != old.key_field:
            raise Unconvertible("its rows have another key")

        def convert(held: Any) -> Table[Any]:
            rows: dict[Any, Any] = {}
            for name, each in held._items.items():
                made = row(each)
                named = name if key is None else made.__dict__[key]
                if named in rows:
                    raise ValueError(f"two rows of {new.name} have the key {named}")
                rows[named] = made
            return Table(new, rows)

        return Conversion(convert, readable=old.key_field == key, parts=(row,))


def source_of(old: MembersType, new: MembersType, name: str) -> str:
    """The old name of a field of a record."""
    was = new.options[name].was if isinstance(new, RecordType) else None
    said = old.options[name].was if isinstance(old, RecordType) and name in old.fields else None
    return name_before(name, was, old.fields, said, newer=METER.semantics >= 2)


def name_before(name: str, was: str | None, fields: Container[str], said: str | None, *, newer: bool) -> str:
    """The name that a field had in the version before. was: what it says now. fields: those of that version. said: what the one
    of the same name said then.

    `was` may stay in the class: a field that said the same before was renamed earlier. newer: in code of format 1 an old field
    of the same name is always the one.
    """
    if was is None or (name in fields and not (newer and was in fields and said != was)):
        return name
    return was


def made_of(kind: MembersType, values: dict[str, Any]) -> Any:
    """A free value of a class with members, from admitted values of all its fields."""
    if isinstance(kind, FrozenType):
        return kind.make(values)
    assert isinstance(kind, RecordType), "a class with members is a Record or frozen"
    record = new_record(kind.record)
    record.__dict__.update(values)
    for name in kind.parts:
        place(values[name], record, name)
    return record


def _plain(old: StateType, new: StateType) -> Conversion:
    """The conversion of a type that is not made of others."""
    if old is new:
        return READABLE
    before, after = members(old), members(new)
    if before is not None and after is not None:
        gone = before.keys() - after.keys()
        if gone:
            raise Unconvertible(f"{old.name} has lost {', '.join(sorted(repr(one[1]) for one in gone))}")
        if why := renumbered(old, new):
            raise Unconvertible(why, "put new members last, or write the value of each member")
        return Conversion(lambda value: after[_key(old, value)], readable=True)
    if before is not None and isinstance(new, StrType | IntType):
        if all(kind is (str if isinstance(new, StrType) else int) for kind, _ in before):
            return Conversion(lambda value: _key(old, value)[1], readable=True)
    elif isinstance(new, TallyType | IntType) and isinstance(old, TallyType | IntType):
        return Conversion(lambda value: new.admit(int(value)), readable=True)
    elif isinstance(new, TextType) and isinstance(old, TextType | StrType):
        return Conversion(new.admit, readable=isinstance(old, TextType))
    elif type(old) is type(new) and old.name == new.name:
        return READABLE
    elif (type(old), type(new)) in _CHANGED:
        return _CHANGED[type(old), type(new)]
    raise Unconvertible(f"it was {old.name} and is {new.name}")


def shown(kind: StateType) -> str:
    """The name of a type, with the members of a NamedTuple."""
    named = isinstance(kind, FixedTupleType) and kind.of is not tuple
    return f"{kind.name}({', '.join(kind.names)})" if named else kind.name  # type: ignore[attr-defined]


def members(kind: StateType) -> dict[tuple[type, Any], Any] | None:
    """The values of an Enum or a Literal, by what is stored of them. None for other types."""
    if isinstance(kind, LiteralType):
        return kind.options
    return {(type(value), value): member for value, member in kind.members.items()} if isinstance(kind, EnumType) else None


def renumbered(old: StateType, new: StateType, text: str = "{!r} was {} and is {}") -> str:
    """Which stored value would turn from one member of an Enum into another; empty if none would. A member whose old name is
    gone was renamed: it is the same one. text: how to say it.
    """
    if isinstance(old, EnumType) and isinstance(new, EnumType):
        names = new.of.__members__
        for value, member in old.members.items():
            now = new.members.get(value)
            if now is not None and names.get(member.name, now) is not now:
                return text.format(value, f"{old.name}.{member.name}", f"{new.name}.{now.name}")
    return ""


def _key(of: StateType, value: Any) -> tuple[type, Any]:
    """What is stored of a member of an Enum or a Literal."""
    if isinstance(of, EnumType):
        value = of.to_plain(of.of.__members__.get(value.name, value))  # it may be of the new class: see renewal.py
    kind = bool if isinstance(value, bool) else str if isinstance(value, str) else int
    return kind, value if kind is bool else kind.__str__(value) if kind is str else int.__int__(value)
