"""`StateType`: the operations that every declared type has, and the types that others are made of.

A value has three forms. Handlers hold the author's form. `dump` writes the plain form, which is exact and fits into
MessagePack. Clients see and send the JSON form. Every type converts author -> plain -> JSON and back, and checks values on
the way in.

Invariant: `from_plain(to_plain(v)) == v` and `from_json(to_json(v)) == v` for every admitted v. Equal values give equal
bytes on every supported Python. Nothing depends on the interpreter's decimal context, its locale or a clock.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any, Final

import msgspec

from cluster.documents.meter import METER
from cluster.documents.state.node import Node, check_depth

Schema = dict[str, Any]

KEYS: Final = "str, int, Decimal, date, datetime, timedelta, UUID, Principal, an Enum, a Literal of texts, or a tuple of these"
"""Types of keys, for texts."""
_NEW_KEYS: Final = ("Decimal", "UUID", "datetime", "timedelta")
"""Keys that code of format 1 does not have."""

_encode = msgspec.msgpack.Encoder().encode


_INSTEAD: Final = {
    ("Principal", "str"): "write Principal.parse(text)",
    ("int", "float"): "write round(number), or divide by //",
    ("int", "bool"): "write int(flag), or declare a bool",
    ("Decimal", "float"): "write Decimal(str(number))",
    ("Decimal", "str"): "write Decimal(text)",
    ("datetime", "str"): "write datetime.fromisoformat(text)",
    ("timedelta", "int"): "write timedelta(seconds=number)",
    ("timedelta", "float"): "write timedelta(seconds=number)",
}
"""What authors write, by the type that is needed and that of the value."""


def expected(what: str, value: object, instead: str = "") -> TypeError:
    """The error for a value of the wrong type. instead: what authors write to get the right one."""
    given = type(value).__name__
    if given == what and METER.semantics >= 2:
        given = "one of the old version, which had other fields: make a new one"
    if not (METER.runs and METER.semantics >= 2):  # clients and older code get the text that it always was
        return TypeError(f"expected {what}, got {given}")
    instead = instead or _INSTEAD.get((what, given), "")
    if what.startswith("list[") and isinstance(value, Iterable) and not isinstance(value, str | bytes):
        instead = "write list(items)"
    if not instead and any(base.__name__ == what for base in type(value).__mro__[1:]):
        instead = f"a field holds no subclasses, so put what {given} has into {what}"
    return TypeError(f"expected {what}, got {given}{instead and f': {instead}'}")


def located(error: Exception, where: str) -> TypeError | ValueError:
    """The same error with the place in front. It has a plain class, because the constructor of the error's own class may
    need other arguments.
    """
    text = f"{where}: {error}"
    return TypeError(text) if isinstance(error, TypeError) else ValueError(text)


def check_encodable(text: str) -> None:
    """Raise ValueError when `text` has a lone surrogate, which UTF-8 cannot encode."""
    try:
        text.encode("utf-8")
    except UnicodeEncodeError:
        raise ValueError("the text contains a lone surrogate") from None


class StateType:
    """One declared type.

    name: as the author would write it.
    leaf: whether its values are immutable.
    exact: whether equal values are the same value, so that writing an equal one is no change.
    fixed_size: whether all its values have the same size.
    plain_is_value: whether the plain form is the author's form, so that nothing is converted.
    plain_is_json: whether the JSON form is the plain form.
    is_key: whether its values may be keys. Then it is a KeyType.
    flat: whether its values are nodes with nothing but immutable values in them.
    """

    __slots__ = ("__weakref__", "name")

    leaf = True
    exact = True
    fixed_size = False
    plain_is_value = False
    plain_is_json = False
    is_key = False
    flat = False

    def __init__(self, name: str) -> None:
        self.name = name

    def __repr__(self) -> str:
        return f"<type {self.name}>"

    @property
    def without_none(self) -> StateType:
        """`T` for `T | None`, and else the type itself."""
        return self.inner if isinstance(self, OptionalType) else self

    def admit(self, value: Any, depth: int = 0) -> Any:
        """Check a value and return what the state keeps: the value itself if it is immutable, else a free copy. Raises
        TypeError or ValueError; nothing is changed.
        """
        raise AssertionError(f"{self.name} admits nothing")

    def take(self, value: Any) -> Any:
        """Check a value that is stored and return what the state keeps: a mutable value is kept itself. Raises TypeError or
        ValueError; nothing is changed.
        """
        return self.admit(value)

    def check(self, value: Any) -> None:
        """Raise TypeError or ValueError unless `value` could be stored."""
        self.admit(value)

    def to_plain(self, value: Any) -> Any:
        """The msgpack-safe form of an admitted value."""
        return value

    def from_plain(self, plain: Any) -> Any:
        """The value of a plain form. Raises TypeError or ValueError for anything else."""
        return self.admit(plain)

    def from_plains(self, plains: list[Any]) -> list[Any]:
        """The values of many plain forms. Faster than one by one for some types."""
        return list(map(self.from_plain, plains))

    def plain_to_json(self, plain: Any) -> Any:
        """The JSON form of a plain form."""
        return plain

    def to_json(self, value: Any) -> Any:
        """The JSON form of an admitted value."""
        return self.plain_to_json(value if self.plain_is_value else self.to_plain(value))

    def from_json(self, value: Any, depth: int = 0) -> Any:
        """The value of decoded JSON. Raises TypeError or ValueError for JSON of another type."""
        return self.admit(value)

    def same(self, one: Any, other: Any) -> bool:
        """Whether two admitted values have the same JSON. 0.0 is not -0.0, and 1.0 is not the decimal 1.00."""
        return _encode(self.to_json(one)) == _encode(self.to_json(other))

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        """JSON Schema (2020-12) of the JSON form. Records are added to `definitions`."""
        raise AssertionError(f"{self.name} has no schema")

    def size(self, value: Any) -> int:
        """The share of an admitted value in the size of the state, in approximate bytes. It follows from the value alone."""
        return 9

    def sizes(self, values: Collection[Any]) -> int:
        """The size of many values."""
        if self.fixed_size and values:
            return len(values) * self.size(next(iter(values)))
        return sum(map(self.size, values))


class KeyType(StateType):
    """A type whose values may be keys of a dict or a table. The wire key is the member name in JSON and the step in paths."""

    __slots__ = ()
    is_key = True

    def wire_key(self, plain: Any) -> str:
        """The JSON member name of a key, from its plain form. Distinct keys have distinct names."""
        return str(plain)

    def step_of(self, key: Any) -> str:
        """The wire key of an admitted key."""
        return self.wire_key(key if self.plain_is_value else self.to_plain(key))

    def from_wire_key(self, name: str) -> Any:
        """The key of a JSON member name. Raises TypeError or ValueError."""
        return self.from_json(name)

    def name_schema(self, definitions: dict[str, Schema]) -> Schema:
        """JSON Schema of wire keys, empty when every string is one."""
        schema = self.json_schema(definitions)
        return {} if schema == {"type": "string"} else schema


def as_key(kind: StateType, what: str) -> KeyType:
    """The type if its values can be keys. Raises TypeError otherwise. what: begins the text."""
    if isinstance(kind, KeyType) and kind.is_key and (METER.semantics >= 2 or kind.name not in _NEW_KEYS):
        return kind
    raise TypeError(f"{what} {KEYS}, not {kind.name}")


class NoneType(StateType):
    """The result of a handler that returns nothing."""

    __slots__ = ()
    plain_is_value = True
    plain_is_json = True

    def admit(self, value: Any, depth: int = 0) -> None:
        if value is not None:
            raise expected("None", value)

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "null"}

    def size(self, value: Any) -> int:
        return 1


class OptionalType(StateType):
    """A type or None."""

    __slots__ = ("exact", "flat", "inner", "leaf", "plain_is_json", "plain_is_value")

    def __init__(self, inner: StateType) -> None:
        super().__init__(f"{inner.name} | None")
        self.inner = inner
        self.leaf = inner.leaf
        self.flat = inner.flat
        self.exact = inner.exact
        self.plain_is_value = inner.plain_is_value
        self.plain_is_json = inner.plain_is_json

    def admit(self, value: Any, depth: int = 0) -> Any:
        return None if value is None else self.inner.admit(value, depth)

    def take(self, value: Any) -> Any:
        return None if value is None else self.inner.take(value)

    def to_plain(self, value: Any) -> Any:
        return None if value is None else self.inner.to_plain(value)

    def from_plain(self, plain: Any) -> Any:
        return None if plain is None else self.inner.from_plain(plain)

    def plain_to_json(self, plain: Any) -> Any:
        return None if plain is None else self.inner.plain_to_json(plain)

    def from_json(self, value: Any, depth: int = 0) -> Any:
        return None if value is None else self.inner.from_json(value, depth)

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"anyOf": [self.inner.json_schema(definitions), {"type": "null"}]}

    def size(self, value: Any) -> int:
        return 1 if value is None else self.inner.size(value)


def of_another_document(value: Node) -> bool:
    """Whether this is what an upgrade hook reads of the old document. It can only be copied."""
    lifetime = value._lifetime
    journal = None if lifetime is None else lifetime.journal
    return journal is not None and not journal.active and not journal.read_only


def kept_for(value: Any, kind: StateType) -> Any:
    """What the state keeps for a container that is stored: the container itself, or for a list or dictionary of the author that
    was stored before what the state has of it. None if it has to be made.
    """
    if isinstance(value, Node):
        value._check_live()
        if of_another_document(value):
            return kind.admit(value)
        if value._type is kind:  # type: ignore[attr-defined]
            return value
        if value._parent is not None:
            raise expected(kind.name, value)
    elif value.__class__ in (list, dict) and (stored := METER.stored.get(id(value))) is not None:
        return stored.kept if stored.kept._type is kind else None
    return None


class MembersType(StateType):
    """A type with named members: a Record, or a frozen class of the author. In JSON an object.

    fields: types by name, in declared order.
    defaults: of the fields that have one.

    Invariant: a class has one definition in a schema, however often it is used. Classes of equal names are told apart by a
    number.
    """

    __slots__ = ("_schema", "defaults", "fields")

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.fields: dict[str, StateType] = {}
        self.defaults: dict[str, Any] = {}
        self._schema: Schema | None = None

    def default_of(self, name: str) -> Any:
        """A free value for a field that is not given."""
        return self.fields[name].admit(self.defaults[name])

    def check_members(self, value: Any, depth: int) -> None:
        """Raise TypeError or ValueError unless decoded JSON is an object with declared members only. Members may be
        missing.
        """
        check_depth(depth)
        if type(value) is not dict:
            raise expected(f"an object ({self.name})", value)
        for name in value:
            if name not in self.fields:
                raise ValueError(f"{self.name} has no field {name!r}")

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        name, number = self.name, 1
        while (found := definitions.get(name)) is not None and found is not self._schema:  # another class with this name
            number += 1
            name = f"{self.name}{number}"
        if found is None:
            schema: Schema = {"type": "object", "additionalProperties": False}
            definitions[name] = self._schema = schema  # before the fields: a class may contain itself
            schema["properties"] = {each: self._property(each, definitions) for each in self.fields}
            schema["required"] = [each for each in self.fields if each not in self.defaults]
        return {"$ref": f"#/$defs/{name}"}

    def _property(self, name: str, definitions: dict[str, Schema]) -> Schema:
        field_type = self.fields[name]
        schema = field_type.json_schema(definitions)
        if name in self.defaults:
            schema["default"] = field_type.to_json(field_type.admit(self.defaults[name]))
        return schema
