"""`StateType`, the interface of every declared type, and the base classes of the concrete types.

A value has three forms. Handlers use the Python form. `dump` writes the plain form, which is lossless and MessagePack-safe.
Clients send and receive the JSON form. Every type converts Python -> plain -> JSON and back, and validates incoming values.

Invariant: `from_plain(to_plain(v)) == v` and `from_json(to_json(v)) == v` for every valid v. Equal values produce equal bytes
on every supported Python. Nothing depends on the interpreter's decimal context, its locale or a clock.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import chain, repeat
from typing import Any, Final

import msgspec

from cluster.documents.columns import COLUMN_MIN, convert_present, present
from cluster.documents.meter import METER, paced
from cluster.documents.paced_values import portions
from cluster.documents.pause_marks import unpausable
from cluster.documents.state.node import Node, check_depth, snapshot
from cluster.documents.stored_formats.rules import DETAILED_ERRORS, FIRST_FORMAT

Schema = dict[str, Any]

KEYS: Final = (
    "str, int, Decimal, date, datetime, timedelta, UUID, Principal, an Enum, a Literal of strings, or a tuple of these"
)
"""The supported key types, for error messages."""

_encode = msgspec.msgpack.Encoder().encode


_INSTEAD: Final = {
    ("Principal", "str"): "write Principal.parse(text)",
    ("int", "float"): "write round(number), or divide with //",
    ("int", "bool"): "write int(flag), or declare a bool",
    ("Decimal", "float"): "write Decimal(str(number))",
    ("Decimal", "str"): "write Decimal(text)",
    ("datetime", "str"): "write datetime.fromisoformat(text)",
    ("timedelta", "int"): "write timedelta(seconds=number)",
    ("timedelta", "float"): "write timedelta(seconds=number)",
}
"""Suggested conversions, keyed by the expected and the actual type."""


def expected(what: str, value: object, instead: str = "") -> TypeError:
    """Return the error for a value of the wrong type. `instead` suggests how the author can fix it."""
    given = type(value).__name__
    if given == what and METER.semantics >= DETAILED_ERRORS:
        given = "the old version of the class, which had different fields: create a new instance"
    if not (METER.runs and METER.semantics >= DETAILED_ERRORS):  # clients and bundle format 1 get the original message
        return TypeError(f"expected {what}, got {given}")
    instead = instead or _INSTEAD.get((what, given), "")
    if what.startswith("list[") and isinstance(value, Iterable) and not isinstance(value, str | bytes):
        instead = "write list(items)"
    if not instead and any(base.__name__ == what for base in type(value).__mro__[1:]):
        instead = f"a field cannot hold a subclass, so move the fields of {given} into {what}"
    return TypeError(f"expected {what}, got {given}{instead and f': {instead}'}")


def prefix_error(error: Exception, where: str) -> TypeError | ValueError:
    """Return the error with `where` prefixed to its message.

    The result is a plain TypeError or ValueError, because a subclass's constructor may need other arguments.
    """
    text = f"{where}: {error}"
    return TypeError(text) if isinstance(error, TypeError) else ValueError(text)


def check_encodable(text: str) -> None:
    """Raise ValueError when `text` has a lone surrogate, which UTF-8 cannot encode."""
    try:
        text.encode("utf-8")
    except UnicodeEncodeError:
        raise ValueError("the text contains a lone surrogate") from None


class Use(enum.Flag):
    """The ways in which an aggregate can use a field. RANK covers minimum, maximum and top."""

    SUM = enum.auto()
    RANK = enum.auto()
    INDEX = enum.auto()
    GROUP = enum.auto()


class StateType:
    """The validator and codec for one type that a document can declare.

    A value has three forms: the Python form that handlers use, the plain form that is stored, and the JSON form for clients.
    The methods with plural names take a column of values (`cluster.documents.columns`), and agree with one call per value.

    name: the type as the author would write it.
    leaf: whether the values are immutable.
    exact: whether equal values are indistinguishable, so that writing an equal value changes nothing.
    fixed_size: whether all values have the same size.
    plain_is_value: whether the plain form equals the Python form, so that no conversion is needed.
    plain_is_json: whether the JSON form equals the plain form.
    decoded_as: a type for msgspec's JSON decoder, all of whose values `from_json` returns unchanged, or None.
    size_beyond_length: if the size of a value is its `len` plus a constant, that constant. Otherwise 0.
    is_key: whether the values can be keys. If so, the type is a KeyType.
    flat: whether the values are mutable containers (`Node`) that contain only immutable values.
    uses: what aggregates can do with the values.
    """

    __slots__ = ("__weakref__", "name")

    leaf = True
    exact = True
    fixed_size = False
    plain_is_value = False
    plain_is_json = False
    decoded_as: Any = None
    size_beyond_length = 0
    is_key = False
    flat = False
    uses = Use(0)

    def __init__(self, name: str) -> None:
        self.name = name

    def __repr__(self) -> str:
        return f"<type {self.name}>"

    @property
    def without_none(self) -> StateType:
        """`T` for `T | None`, and otherwise the type itself."""
        return self.inner if isinstance(self, OptionalType) else self

    def admit(self, value: Any, depth: int = 0) -> Any:
        """Validate a value and return the object to store: the value itself if it is immutable, or else a detached copy.

        Raises TypeError or ValueError, and then changes nothing.
        """
        raise AssertionError(f"{self.name} admits nothing")

    def take(self, value: Any) -> Any:
        """Validate a value that a handler stores and return the object to store. Unlike `admit`, this does not copy a mutable
        value.

        Raises TypeError or ValueError, and then changes nothing.
        """
        return self.admit(value)

    def check(self, value: Any) -> None:
        """Raise TypeError or ValueError unless `value` could be stored."""
        self.admit(value)

    def to_plain(self, value: Any) -> Any:
        """Return the MessagePack-safe form of a validated value."""
        return value

    def to_plains(self, values: Collection[Any]) -> list[Any]:
        """Return the plain forms of validated values."""
        return list(paced(values) if self.plain_is_value else map(self.to_plain, paced(values)))

    def snapshots(self, values: Collection[Any]) -> list[Any]:
        """Return the snapshots of validated values (see `node.snapshot`)."""
        return list(paced(values) if self.leaf else map(snapshot, paced(values)))

    def keeps(self, values: list[Any]) -> bool:
        """Return whether `from_plain` and `from_json` return all these values unchanged. It is false when in doubt."""
        return False

    def from_plain(self, plain: Any) -> Any:
        """Decode a plain form. Raises TypeError or ValueError if it is invalid."""
        return self.admit(plain)

    def from_plains(self, plains: list[Any]) -> list[Any]:
        """Decode a list of plain forms. For some types, this is faster than decoding them individually."""
        return list(paced(plains) if self.keeps(plains) else map(self.from_plain, paced(plains)))

    def plain_to_json(self, plain: Any) -> Any:
        """Convert a plain form to the JSON form."""
        return plain

    def plains_to_json(self, plains: Collection[Any]) -> list[Any]:
        """Convert plain forms to JSON forms."""
        return list(paced(plains) if self.plain_is_json else map(self.plain_to_json, paced(plains)))

    def to_json(self, value: Any) -> Any:
        """Return the JSON form of a validated value."""
        return self.plain_to_json(value if self.plain_is_value else self.to_plain(value))

    def to_jsons(self, values: Collection[Any]) -> list[Any]:
        """Return the JSON forms of validated values. It works in portions, so that it frees few plain forms at a time."""
        if self.plain_is_value:
            return self.plains_to_json(values)
        if len(values) < COLUMN_MIN:
            return list(map(self.plain_to_json, map(self.to_plain, paced(values))))
        shown = []
        for portion in portions(list(paced(values))):
            shown += self.plains_to_json(self.to_plains(portion))
        return shown

    def from_json(self, value: Any, depth: int = 0) -> Any:
        """Convert decoded JSON to a value. Raises TypeError or ValueError if it does not match the type."""
        return self.admit(value)

    def from_jsons(self, values: list[Any], depth: int) -> Iterator[Any]:
        """Convert decoded JSON values. An error or a charge occurs only once the iterator reaches its value."""
        if len(values) < COLUMN_MIN:
            return map(self.from_json, paced(values), repeat(depth))
        return chain.from_iterable(map(partial(self._from_portion, depth), portions(values)))

    def _from_portion(self, depth: int, values: Any) -> Iterable[Any]:
        with suppress(Exception):  # only `from_json` finds the first error, and words it
            if self.are_regular(values):
                return self.from_regular(values, depth)
        return map(self.from_json, values, repeat(depth))

    def are_regular(self, values: list[Any]) -> bool:
        """Return whether `from_json` charges no steps for these values, so that the order of its work does not matter.

        It is false when in doubt, and may raise anything for invalid values.
        """
        return not values

    def from_regular(self, values: list[Any], depth: int) -> list[Any]:
        """Convert decoded JSON values for which `are_regular` is true. If one is invalid, it raises an arbitrary exception.

        Types that can be recursive override this. If they called `from_json`, each level would repeat the work below it after
        an error, which takes exponential time.
        """
        return values if self.keeps(values) else list(map(self.from_json, paced(values), repeat(depth)))

    def canonical_regular(self, values: list[Any], depth: int) -> list[Any]:
        """Return `to_jsons` of `from_regular`. Mutable types do so without building their values."""
        assert self.leaf or not values, "a regular mutable type overrides this"
        return self.to_jsons(self.from_regular(values, depth))

    def same(self, one: Any, other: Any) -> bool:
        """Return whether two validated values have the same JSON. 0.0 differs from -0.0, and the decimal 1.0 from 1.00."""
        return _encode(self.to_json(one)) == _encode(self.to_json(other))

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        """Return the JSON Schema (2020-12) of the JSON form. Records are added to `definitions`."""
        raise AssertionError(f"{self.name} has no schema")

    def size(self, value: Any) -> int:
        """Return a validated value's approximate contribution to the state size, in bytes. It depends only on the value."""
        return 9

    def sizes(self, values: Collection[Any]) -> int:
        """Return the total size of the values."""
        if self.fixed_size and values:
            return len(values) * self.size(next(iter(values)))
        if self.size_beyond_length:
            return len(values) * self.size_beyond_length + sum(map(len, paced(values)))
        return sum(map(self.size, paced(values)))


class FieldPlan:
    """What a write to one field of a document or record needs from the field's type, looked up once per class.

    The interpreter reads these slots much faster than the attributes of types, whose classes vary from write to write.

    path: the path from the document or record to the field.
    to_plain: None if the plain form is the value.
    measure, base_size: the size of a value is `measure(value) + base_size`. `measure` is None if all have the same size.
    """

    __slots__ = ("admit", "base_size", "exact", "leaf", "measure", "name", "path", "to_plain", "type")

    def __init__(self, name: str, kind: StateType) -> None:
        self.name = name
        self.path = (name,)
        self.type = kind
        self.leaf = kind.leaf
        self.exact = kind.exact
        self.admit = kind.admit
        self.to_plain = None if kind.plain_is_value else kind.to_plain

        self.measure: Callable[[Any], int] | None = len if kind.size_beyond_length else kind.size
        self.base_size = kind.size_beyond_length
        if kind.fixed_size:
            self.measure = None
            self.base_size = kind.size(None)


class KeyType(StateType):
    """A state type whose values can be dict or table keys.

    Each key has a string encoding, its wire key, which serves as its member name in JSON and as its component in a path.

    key_since: the first bundle format that supports these keys.
    """

    __slots__ = ()
    is_key = True
    key_since = FIRST_FORMAT

    def wire_key(self, plain: Any) -> str:
        """Return the JSON member name of a key, given its plain form. Distinct keys have distinct names."""
        return str(plain)

    def step_of(self, key: Any) -> str:
        """Return the wire key of a validated key."""
        return self.wire_key(key if self.plain_is_value else self.to_plain(key))

    def from_wire_key(self, name: str) -> Any:
        """Convert a JSON member name to a key. Raises TypeError or ValueError."""
        return self.from_json(name)

    def from_wire_keys(self, names: list[str]) -> Iterable[Any]:
        """Convert JSON member names to keys. An error occurs only once the iteration reaches its name."""
        if len(names) >= COLUMN_MIN and self.keeps(names):
            return paced(names)
        return map(self.from_wire_key, paced(names))

    def name_schema(self, definitions: dict[str, Schema]) -> Schema:
        """Return the JSON Schema of the wire keys, which is empty if every string is valid."""
        schema = self.json_schema(definitions)
        return {} if schema == {"type": "string"} else schema


def as_key(kind: StateType, what: str) -> KeyType:
    """Return the type if its values can be keys. Otherwise, raise a TypeError whose message starts with `what`."""
    if isinstance(kind, KeyType) and kind.is_key and METER.semantics >= kind.key_since:
        return kind
    raise TypeError(f"{what} {KEYS}, not {kind.name}")


class NoneType(StateType):
    """The state type of None, the result of a handler that returns nothing."""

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
    """The state type of `T | None`."""

    __slots__ = ("decoded_as", "exact", "flat", "inner", "leaf", "plain_is_json", "plain_is_value")

    def __init__(self, inner: StateType) -> None:
        super().__init__(f"{inner.name} | None")
        self.inner = inner
        self.leaf = inner.leaf
        self.flat = inner.flat
        self.exact = inner.exact
        self.plain_is_value = inner.plain_is_value
        self.plain_is_json = inner.plain_is_json
        self.decoded_as = None if inner.decoded_as is None else inner.decoded_as | None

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

    def to_plains(self, values: Collection[Any]) -> list[Any]:
        return convert_present(self.inner.to_plains, values)

    def snapshots(self, values: Collection[Any]) -> list[Any]:
        return convert_present(self.inner.snapshots, values)

    def plains_to_json(self, plains: Collection[Any]) -> list[Any]:
        return convert_present(self.inner.plains_to_json, plains)

    def are_regular(self, values: list[Any]) -> bool:
        return self.inner.are_regular(present(values))

    def from_regular(self, values: list[Any], depth: int) -> list[Any]:
        return convert_present(partial(self.inner.from_regular, depth=depth), values)

    def canonical_regular(self, values: list[Any], depth: int) -> list[Any]:
        return convert_present(partial(self.inner.canonical_regular, depth=depth), values)

    def sizes(self, values: Collection[Any]) -> int:
        inner = present(values)
        return (len(values) - len(inner)) * self.size(None) + self.inner.sizes(inner)


def of_another_document(value: Node) -> bool:
    """Return whether the value belongs to the old document that an upgrade hook reads. Such a value can only be copied."""
    lifetime = value._lifetime
    journal = None if lifetime is None else lifetime.journal
    return journal is not None and not journal.active and not journal.read_only


def kept_for(value: Any, kind: StateType) -> Any:
    """Return the existing node to use when a container is stored, or None if a new one must be built.

    This is the container itself, or the node that was built when the same plain list or dict was stored earlier.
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
    """The base class of state types with named fields: Records and frozen classes. The JSON form is an object.

    fields: the field types by name, in declaration order.
    defaults: the defaults of the fields that have one.

    Invariant: a schema has one definition per class, however often the class is used. A numeric suffix distinguishes classes
    with the same name.
    """

    __slots__ = ("_schema", "defaults", "fields")

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.fields: dict[str, StateType] = {}
        self.defaults: dict[str, Any] = {}
        self._schema: Schema | None = None

    def default_of(self, name: str) -> Any:
        """Return a detached copy of a field's default."""
        return self.fields[name].admit(self.defaults[name])

    def check_members(self, value: Any, depth: int) -> None:
        """Raise TypeError or ValueError unless decoded JSON is an object with only declared members. Members may be missing."""
        check_depth(depth)
        if type(value) is not dict:
            raise expected(f"an object ({self.name})", value)
        for name in value:
            if name not in self.fields:
                raise ValueError(f"{self.name} has no field {name!r}")

    @unpausable
    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        name = self.name
        number = 1
        while (found := definitions.get(name)) is not None and found is not self._schema:  # another class with this name
            number += 1
            name = f"{self.name}{number}"
        if found is None:
            schema: Schema = {"type": "object", "additionalProperties": False}
            definitions[name] = self._schema = schema  # added before the fields: a class may contain itself
            schema["properties"] = {each: self._property(each, definitions) for each in self.fields}
            schema["required"] = [each for each in self.fields if each not in self.defaults]
        return {"$ref": f"#/$defs/{name}"}

    def _property(self, name: str, definitions: dict[str, Schema]) -> Schema:
        field_type = self.fields[name]
        schema = field_type.json_schema(definitions)
        if name in self.defaults:
            schema["default"] = field_type.to_json(field_type.admit(self.defaults[name]))
        return schema
