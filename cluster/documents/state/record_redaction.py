"""Redacts the fields of records that are private or protected by a record policy.

    class Card(Record):
        owner: Principal

        @read.policy
        def is_owner(self, who: Principal) -> bool:
            return who == self.owner

        rank: int = field.visible(is_owner, 0)
        seed: int = field.private(0)

A record policy can access only its record and the viewer, so its result changes only when the record is written. It applies
wherever the record appears: in fields, rows, lists, and the results of views and handlers.

Invariant: the result of `redact` contains no value of a hidden field. Hidden members are omitted.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol
from weakref import WeakKeyDictionary

from cluster.documents.state.types import KeyType, MembersType, NoneType, OptionalType, StateType, expected
from cluster.documents.state.values.blob import BlobType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.frozen import FrozenType
from cluster.documents.state.values.lists import ListType
from cluster.documents.state.values.record import Record, RecordType, record_type_of
from cluster.documents.state.values.scalars import ScalarType
from cluster.documents.state.values.sets import OrderedSetType
from cluster.documents.state.values.table import TableType
from cluster.documents.state.values.tally import TallyType
from cluster.documents.state.values.text import TextType
from cluster.documents.state.values.tuples import FixedTupleType, TupleType

Policy = Callable[..., bool]
PolicyCheck = Callable[[Policy, Record], bool]
"""A callback that evaluates a record's policy for the current viewer."""
_COMPOSED: Final = (MembersType, DictType, TableType, BlobType, FixedTupleType, ListType, TupleType, OrderedSetType)
"""Types whose values are objects or arrays in JSON."""
_WITHOUT_RECORDS: Final = (ScalarType, KeyType, NoneType, BlobType, TallyType, TextType, FrozenType, OrderedSetType)
"""Types that cannot contain a record. Tuples (which are key types), sets and frozen classes reject records as mutable."""


class Redactor(Protocol):
    """An encoder that converts values of one type to JSON without their hidden record fields.

    per_viewer: whether the result depends on the viewer.
    """

    per_viewer: bool

    def redact(self, value: Any, allows: PolicyCheck) -> Any:
        """Return the JSON form of a value without its hidden fields."""
        ...


def redactor_of(kind: StateType, *, viewing: bool = False) -> Redactor | None:
    """Return the redactor for a type, or None if it has no hidden fields. For a table, returns the redactor for its rows.

    viewing: see `RecordType.visibility_of`.
    Raises TypeError for an unknown type, so that a new container type cannot leak hidden fields by default.
    """
    return _redactor(kind, {}, viewing)


_OF_RECORDS: Final[WeakKeyDictionary[RecordType, Redactor | None]] = WeakKeyDictionary()


def redactor_of_record(record: Record) -> Redactor | None:
    """Return the cached redactor for a record whose type no signature declares."""
    kind = record_type_of(type(record))
    if kind not in _OF_RECORDS:
        _OF_RECORDS[kind] = redactor_of(kind, viewing=True)
    return _OF_RECORDS[kind]


def public_form(kind: StateType) -> Callable[[Any], Any]:
    """Return a function that converts a value to JSON with only its public fields."""
    redactor = redactor_of(kind)
    if redactor is not None:
        return lambda value: redactor.redact(value, deny_all)
    return kind.plain_to_json if kind.plain_is_value else kind.to_json


def deny_all(policy: Policy, record: Record) -> bool:
    """The PolicyCheck to use without a viewer: every policy denies access."""
    return False


def public_part(kind: StateType, value: Any, *, viewing: bool = False) -> Any:
    """Reduce a value in JSON form to its public fields. Raises TypeError or ValueError for a value of another type.

    Undeclared fields are removed too, because they may have been hidden in the older code that produced the value.
    """
    if isinstance(kind, OptionalType):
        kind = kind.inner
    if value is None:
        return None

    if isinstance(value, dict):
        if isinstance(kind, MembersType):
            public = {name: of for name, of in kind.fields.items() if name in value and is_public(kind, name, viewing=viewing)}
            return {name: public_part(of, value[name], viewing=viewing) for name, of in public.items()}
        if isinstance(kind, DictType | TableType):
            inner = kind.value if isinstance(kind, DictType) else kind.row
            return {name: public_part(inner, each, viewing=viewing) for name, each in value.items()}
        if isinstance(kind, BlobType):
            kind.from_plain(dict(value))
            return value
    elif isinstance(value, list):
        if isinstance(kind, FixedTupleType):
            return [public_part(*each, viewing=viewing) for each in zip(kind.items, value, strict=False)]
        if isinstance(kind, ListType | TupleType | OrderedSetType):
            return [public_part(kind.item, each, viewing=viewing) for each in value]
    elif not isinstance(kind, _COMPOSED):
        return value
    raise expected(kind.name, value)


def withheld_field(kind: StateType, value: Any) -> str:
    """Return the name of a non-public field that a value in JSON form lacks, such as "Order.card", or an empty string."""
    kind = kind.without_none
    parts: list[tuple[StateType, Any]] = []
    if isinstance(kind, RecordType) and isinstance(value, dict):
        for name in kind.fields:
            if name not in value and not is_public(kind, name):
                return f"{kind.name}.{name}"
        parts = [(kind.fields[name], value.get(name)) for name in kind.parts]
    elif isinstance(kind, ListType) and isinstance(value, list):
        parts = [(kind.item, each) for each in value]
    elif isinstance(kind, DictType) and isinstance(value, dict):
        parts = [(kind.value, each) for each in value.values()]
    return next(filter(None, (withheld_field(*part) for part in parts)), "")


def is_public(kind: StateType, name: str, *, viewing: bool = False) -> bool:
    """Whether a field is visible to every viewer of a value of this type."""
    return not isinstance(kind, RecordType) or kind.visibility_of(name, viewing=viewing) == "public"


def _redactor(kind: StateType, made: dict[RecordType, _RecordRedactor], viewing: bool) -> Redactor | None:
    inner = _inner(kind)
    if isinstance(kind, RecordType):
        if not _hides(kind, set(), viewing):
            return None
        return made[kind] if kind in made else _record_redactor(kind, made, viewing)
    redactor = None if inner is None else _redactor(inner, made, viewing)
    if redactor is None or isinstance(kind, TableType):
        return redactor
    if isinstance(kind, ListType):
        return _ListRedactor(redactor)
    if isinstance(kind, DictType):
        return _DictRedactor(kind.key, redactor)
    assert isinstance(kind, OptionalType), kind
    return _OptionalRedactor(redactor)


def _inner(kind: StateType) -> StateType | None:
    if isinstance(kind, ListType):
        return kind.item
    if isinstance(kind, DictType):
        return kind.value
    if isinstance(kind, TableType):
        return kind.row
    if isinstance(kind, OptionalType):
        return kind.inner
    if isinstance(kind, (RecordType, _WITHOUT_RECORDS)):
        return None
    raise TypeError(f"{kind.name} cannot be shown to viewers: it has no redaction rule")


def _hides(kind: StateType, seen: set[RecordType], viewing: bool, *, per_viewer: bool = False) -> bool:
    """Whether a type contains hidden fields. per_viewer: count only fields whose visibility depends on the viewer."""
    if not isinstance(kind, RecordType):
        inner = _inner(kind)
        return inner is not None and _hides(inner, seen, viewing, per_viewer=per_viewer)

    if kind in seen:
        return False
    seen.add(kind)

    for name, field_type in kind.fields.items():
        visibility = kind.visibility_of(name, viewing=viewing)
        if visibility == "private" and not per_viewer:
            return True
        if callable(visibility):
            return True
        if visibility != "private" and _hides(field_type, seen, viewing, per_viewer=per_viewer):
            return True
    return False


def _record_redactor(kind: RecordType, made: dict[RecordType, _RecordRedactor], viewing: bool) -> _RecordRedactor:
    # A record type may be recursive, so register the redactor before visiting its fields.
    redactor = made[kind] = _RecordRedactor(_hides(kind, set(), viewing, per_viewer=True))
    for name, field_type in kind.fields.items():
        visibility = kind.visibility_of(name, viewing=viewing)
        if visibility != "private":
            policy = visibility if callable(visibility) else None
            inner = _redactor(field_type, made, viewing)
            if inner is not None and isinstance(field_type, TableType):  # for a table, `inner` redacts one row
                inner = _DictRedactor(field_type.name_type, inner)
            redactor.fields.append((name, field_type, policy, inner))
    return redactor


class _RecordRedactor:
    """A redactor that omits a record's private fields and those whose policy denies access."""

    __slots__ = ("fields", "per_viewer")

    def __init__(self, per_viewer: bool) -> None:
        self.per_viewer = per_viewer
        self.fields: list[tuple[str, StateType, Policy | None, Redactor | None]] = []

    def redact(self, value: Any, allows: PolicyCheck) -> dict[str, Any]:
        values: dict[str, Any] = value.__dict__
        shown: dict[str, Any] = {}
        verdicts: dict[Policy, bool] = {}
        for name, kind, policy, redactor in self.fields:
            if policy is not None:
                if policy not in verdicts:
                    verdicts[policy] = allows(policy, value)
                if not verdicts[policy]:
                    continue
            shown[name] = kind.to_json(values[name]) if redactor is None else redactor.redact(values[name], allows)
        return shown


class _OptionalRedactor:
    """A redactor for an optional value, which passes None through."""

    __slots__ = ("_redactor", "per_viewer")

    def __init__(self, redactor: Redactor) -> None:
        self._redactor = redactor
        self.per_viewer = redactor.per_viewer

    def redact(self, value: Any, allows: PolicyCheck) -> Any:
        return None if value is None else self._redactor.redact(value, allows)


class _ListRedactor:
    """A redactor that removes the hidden fields from each element of a list."""

    __slots__ = ("_redactor", "per_viewer")

    def __init__(self, redactor: Redactor) -> None:
        self._redactor = redactor
        self.per_viewer = redactor.per_viewer

    def redact(self, value: Any, allows: PolicyCheck) -> list[Any]:
        return [self._redactor.redact(item, allows) for item in value._items]


class _DictRedactor:
    """A redactor that removes the hidden fields from each value of a dictionary or table."""

    __slots__ = ("_key", "_redactor", "per_viewer")

    def __init__(self, key: KeyType, redactor: Redactor) -> None:
        self._key = key
        self._redactor = redactor
        self.per_viewer = redactor.per_viewer

    def redact(self, value: Any, allows: PolicyCheck) -> dict[str, Any]:
        key = self._key
        return {key.wire_key(key.to_plain(name)): self._redactor.redact(item, allows) for name, item in value._items.items()}
