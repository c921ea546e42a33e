"""Determines which results of a class can hold stored values that a policy guards (see origins.py).

A result need not have the type of the field: validation turns a `dict[str, int]` into a `dict[str, float]`. Types are therefore
compared by their shapes, which are equal wherever validation can convert.

Invariant: the answer depends only on types. A result that cannot hold such a value is never searched for one.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from cluster.documents.api.document import anyone
from cluster.documents.guards.origins import FieldGuard, Origins
from cluster.documents.state import FieldSpec, StateRoot, StateType
from cluster.documents.state.record_redaction import Policy
from cluster.documents.state.types import OptionalType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.lists import ListType
from cluster.documents.state.values.nested_types import inner_types, types_within
from cluster.documents.state.values.record import RecordType
from cluster.documents.state.values.scalars import BoolType, DecimalType, EnumType, FloatType, IntType, LiteralType, StrType
from cluster.documents.state.values.sets import OrderedSetType
from cluster.documents.state.values.tally import TallyType
from cluster.documents.state.values.text import TextType
from cluster.documents.state.values.tuples import FixedTupleType, TupleType
from cluster.documents.stored_formats.rules import GUARDED_RESULTS

if TYPE_CHECKING:
    from cluster.documents.declaration.channels import Channel
    from cluster.documents.declaration.declaration import Declaration


class Screen(NamedTuple):
    """The policies that a result may need.

    policies: those of document fields.
    has_record_policies: whether the result can hold a value that was taken out of a record's guarded field.
    """

    policies: tuple[Policy, ...]
    has_record_policies: bool


class Guards:
    """The stored values of a class that policies guard.

    fields: the guards of the document fields that hold mutable values, by name.
    """

    __slots__ = ("_in_fields", "_in_records", "_private", "fields")

    def __init__(self, specs: Mapping[str, FieldSpec], guards: Iterable[FieldGuard]) -> None:
        self.fields = {guard.field: guard for guard in guards if not specs[guard.field].type.leaf}
        self._private = frozenset(name for name, spec in specs.items() if spec.visibility == "private")
        self._in_fields = {name: _shapes_within([specs[name].type]) for name in self.fields}
        stored = types_within(spec.type for spec in specs.values())
        records = [kind for kind in stored if isinstance(kind, RecordType)]
        guarded = [kind.fields[name] for kind in records for name in kind.parts if _marker_of(kind, name) == "visible"]
        self._in_records = _shapes_within(guarded)

    @property
    def exist(self) -> bool:
        """Whether any stored value is guarded."""
        return bool(self.fields or self._in_records)

    def origins(self, written: StateRoot | None = None) -> Origins:
        """Return the tracker for a new read, or for a command that writes to this state."""
        return Origins(self.fields, self._private, written)

    def screen_of(self, result: StateType) -> Screen | None:
        """Return what a result of this type needs, or None if it cannot hold a guarded value."""
        shown = _shapes_accepted(result, skipped=["private"])
        policies = [self.fields[name].policy for name, held in self._in_fields.items() if not held.isdisjoint(shown)]
        # In the guarded field of a returned record, that record's own policy decides.
        has_record_policies = not self._in_records.isdisjoint(_shapes_accepted(result, skipped=["private", "visible"]))
        if not policies and not has_record_policies:
            return None
        return Screen(tuple(dict.fromkeys(policies)), has_record_policies)


def read_guards(declaration: Declaration) -> Guards | None:
    """Return the guards of a class whose fields have their resolved policies, or None if it has none.

    Sets the `screen` of its handlers.
    """
    specs = declaration.fields
    found = [FieldGuard(each.name, specs[each.name].visibility, each.by_row) for each in declaration.guarded]
    guards = Guards(specs, [guard for guard in found if guard.policy is not anyone])
    if not guards.exist:
        return None

    channels: list[Channel | None] = [route for route in declaration.routes.all if route.method == "GET"]
    if declaration.semantics >= GUARDED_RESULTS:
        channels = [*declaration.routes.all, *declaration.channels.values(), *declaration.answers.values()]
        channels += [declaration.construct, declaration.missing]
    for channel in channels:
        if channel is not None and channel.body is not None and not channel.discloses:
            channel.screen = guards.screen_of(channel.body)
    return guards


def _shapes_within(kinds: Iterable[StateType], skipped: Collection[str] = ()) -> set[Hashable]:
    """Return the shapes of the mutable values within these types. Only a tuple that is never stored can hold any.

    skipped: the markers of the record fields to leave out.
    """

    def unskipped(kind: StateType) -> list[StateType]:
        if isinstance(kind, RecordType):
            return [kind.fields[name] for name in kind.parts if _marker_of(kind, name) not in skipped]
        return inner_types(kind)

    mutable = [kind for kind in types_within(kinds, unskipped) if not kind.leaf and not isinstance(kind, OptionalType)]
    return {shape for kind in mutable for shape in _shapes_of(kind)}


def _shapes_accepted(result: StateType, skipped: Collection[str]) -> set[Hashable]:
    """Like `_shapes_within`, for a result. A set also accepts the plain copy of a list."""
    shapes = _shapes_within([result], skipped)
    return shapes | {(list, shape[1]) for shape in shapes if isinstance(shape, tuple) and shape[0] is set}


def _shapes_of(kind: StateType) -> set[Hashable]:
    """Return the shapes of a mutable type: its class, with the classes of its entries. Empty containers reveal nothing."""
    match kind:
        case ListType():
            return {(list, item) for item in _classes_of(kind.item)}
        case OrderedSetType():
            return {(set, item) for item in _classes_of(kind.item)}
        case DictType():
            return {(dict, key, value) for key in _classes_of(kind.key) for value in _classes_of(kind.value)}
    return _classes_of(kind)


def _classes_of(kind: StateType) -> set[Hashable]:
    """Return the classes of a type's values. Classes between which validation converts count as one."""
    match kind:
        case OptionalType():
            return {None, *_classes_of(kind.inner)}
        case ListType() | OrderedSetType() | TupleType() | FixedTupleType():
            return {list}
        case DictType():
            return {dict}
        case IntType() | FloatType() | DecimalType() | TallyType():
            return {int}
        case StrType() | TextType():
            return {str}
        case BoolType():
            return {bool}
        case LiteralType():
            return set(map(type, kind.options.values()))
        case EnumType():
            return {_class_of_enum(kind.of)}
        case RecordType():
            return {kind}
    return {kind.name}


def _class_of_enum(cls: type) -> type:
    if issubclass(cls, int | float):
        return int
    return str if issubclass(cls, str) else cls


def _marker_of(kind: RecordType, name: str) -> str:
    visibility = kind.visibility_of(name, viewing=True)
    return "visible" if callable(visibility) else str(visibility)
