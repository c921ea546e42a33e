"""State types for `tuple[T, ...]`, `tuple[A, B]` and NamedTuples of immutable values. Their JSON form is an array.

A tuple of key types can be a key. Its JSON member name is the JSON encoding of the tuple, such as `[3,"a"]`, so any client can
parse it and distinct tuples have distinct names.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import msgspec

from cluster.documents.columns import are_all, flattened
from cluster.documents.meter import METER, uncounted
from cluster.documents.pause_marks import unpausable
from cluster.documents.state.node import check_depth, check_immutable
from cluster.documents.state.schema_definitions import Definitions
from cluster.documents.state.types import KeyType, Schema, StateType, expected, prefix_error
from cluster.documents.state.values.scalars import DecimalType
from cluster.documents.stored_formats.rules import EXTENDED_FIELD_TYPES, SHARED_IMMUTABLES

_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder().decode


def check_items(name: str, items: Iterable[StateType], *, sent: bool = False) -> None:
    """Raise TypeError unless the item types are immutable.

    sent: the tuple is never stored, so it may also contain lists, dictionaries and sets of immutable values.
    """
    for item in items:
        if not (item.leaf or (sent and item.flat)):
            raise TypeError(
                f"{name}: a tuple's items must be immutable, but {item.name} is mutable: "
                "use tuple[T, ...] instead of a list, or a Record instead of the outer tuple"
            )


class _ArrayType(KeyType):
    """The base class of the tuple state types."""

    __slots__ = ("exact", "is_key")

    def __init__(self, name: str, items: Sequence[StateType]) -> None:
        super().__init__(name)
        self.exact = all(item.exact for item in items)
        self.is_key = METER.semantics >= EXTENDED_FIELD_TYPES and all(item.is_key for item in items)

    def make(self, items: Sequence[Any]) -> Any:
        """Build the tuple from validated items."""
        return tuple(items)

    def _reuse_or_build(self, value: Any, items: list[Any]) -> Any:
        """Return `value` itself if validation changed none of its items, or else a new tuple."""
        same = all(one is other for one, other in zip(items, value, strict=True))
        return value if same else self.make(items)

    def wire_key(self, plain: Any) -> str:
        names = [
            kind.wire_key(item) if isinstance(kind, DecimalType) else kind.plain_to_json(item)
            for kind, item in self._pair_with_types(plain)
        ]
        return _encode(names).decode()

    def _pair_with_types(self, items: Sequence[Any]) -> Iterable[tuple[Any, Any]]:
        raise AssertionError("each kind of tuple knows")

    def from_wire_key(self, name: str) -> Any:
        try:
            names = _decode(name)
        except (msgspec.DecodeError, RecursionError):
            raise ValueError(f"expected {self.name} as JSON text") from None
        if type(names) is list:
            for at, (kind, item) in enumerate(self._pair_with_types(names)):
                names[at] = kind.json_of_name(item) if isinstance(kind, DecimalType) else item
        key = self.from_json(names)
        if self.wire_key(self.to_plain(key)) != name:
            raise ValueError(f"expected {self.name} as JSON text without spaces")
        return key

    def name_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "string", "contentMediaType": "application/json", "contentSchema": self.json_schema(definitions)}


class TupleType(_ArrayType):
    """The state type of `tuple[T, ...]`, an immutable list."""

    __slots__ = ("item",)

    def __init__(self, item: StateType) -> None:
        super().__init__(f"tuple[{item.name}, ...]", (item,))
        self.item = item

    def _pair_with_types(self, items: Sequence[Any]) -> Iterable[tuple[Any, Any]]:
        return ((self.item, item) for item in items)

    def admit(self, value: Any, depth: int = 0) -> tuple[Any, ...]:
        check_immutable(depth, len(value) if type(value) is tuple else 0)
        if type(value) is not tuple:
            raise expected(self.name, value)
        return self._reuse_or_build(value, [self.item.admit(item, depth + 1) for item in value])  # type: ignore[no-any-return]

    def to_plain(self, value: Any) -> tuple[Any, ...]:
        return tuple(map(self.item.to_plain, value))

    def from_plain(self, plain: Any) -> tuple[Any, ...]:
        if type(plain) not in (list, tuple):  # MessagePack decodes keys as tuples
            raise expected(self.name, plain)
        return tuple(self.item.from_plains(list(plain)))

    def plain_to_json(self, plain: Any) -> list[Any]:
        return list(map(self.item.plain_to_json, plain))

    def from_json(self, value: Any, depth: int = 0) -> tuple[Any, ...]:
        check_depth(depth)
        if type(value) is not list:
            raise expected(f"an array ({self.name})", value)
        return tuple(self.item.from_jsons(value, depth + 1))

    def are_regular(self, values: list[Any]) -> bool:
        return are_all(list, values) and self.item.are_regular(flattened(values))

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "array", "items": self.item.json_schema(definitions)}

    def size(self, value: Any) -> int:
        return 5 + self.item.sizes(value)


class FixedTupleType(_ArrayType):
    """The state type of `tuple[A, B]` or a NamedTuple: a fixed number of values, each with its own type.

    of: the NamedTuple class, or `tuple`.
    names: the field names of a NamedTuple.
    defaults: the defaults of its trailing fields.
    """

    __slots__ = ("defaults", "items", "names", "of")

    def __init__(self, name: str, items: dict[str, StateType], of: type = tuple, defaults: tuple[Any, ...] = ()) -> None:
        super().__init__(name, tuple(items.values()))
        self.items = tuple(items.values())
        self.of: Any = of
        self.defaults = defaults
        self.names = tuple(items)

    def _pair_with_types(self, items: Sequence[Any]) -> Iterable[tuple[Any, Any]]:
        return zip(self.items, items, strict=False)  # a wire key may have too few items

    def make(self, items: Sequence[Any]) -> Any:
        return tuple.__new__(self.of, items)

    def admit(self, value: Any, depth: int = 0) -> Any:
        check_immutable(depth, len(self.items))
        if type(value) is not self.of:
            raise expected(self.name, value)
        if len(value) != len(self.items):
            raise ValueError(f"{self.name} has {len(self.items)} values, not {len(value)}")
        items = self._each(value, lambda kind, item: kind.admit(item, depth + 1))
        if self.of.__eq__ is not tuple.__eq__ and METER.semantics >= SHARED_IMMUTABLES:  # type: ignore[comparison-overlap]
            # Python skips the author's `__eq__` for identical objects, so each location gets its own copy, as after a load.
            return self.make(items)
        return self._reuse_or_build(value, items)

    def _each(self, value: Sequence[Any], read: Callable[[StateType, Any], Any]) -> list[Any]:
        read_items = []
        for name, kind, item in zip(self.names, self.items, value, strict=False):
            try:
                read_items.append(read(kind, item))
            except (TypeError, ValueError) as error:
                raise prefix_error(error, f"{self.name}[{name}]" if self.of is tuple else f"{self.name}.{name}") from None
        return read_items

    def to_plain(self, value: Any) -> tuple[Any, ...]:
        return tuple([kind.to_plain(item) for kind, item in zip(self.items, value, strict=True)])

    def from_plain(self, plain: Any) -> Any:
        if type(plain) not in (list, tuple):  # MessagePack decodes keys as tuples
            raise expected(self.name, plain)
        return self.build_with_defaults(self._each(plain, lambda kind, item: kind.from_plain(item)), len(plain))

    def plain_to_json(self, plain: Any) -> list[Any]:
        return [kind.plain_to_json(item) for kind, item in zip(self.items, plain, strict=True)]

    def from_json(self, value: Any, depth: int = 0) -> Any:
        check_depth(depth)
        if type(value) is not list:
            raise expected(f"an array ({self.name})", value)
        return self.build_with_defaults(self._each(value, lambda kind, item: kind.from_json(item, depth + 1)), len(value))

    def build_with_defaults(self, items: list[Any], given: int) -> Any:
        """Build the tuple, using defaults for missing trailing values."""
        missing = len(self.items) - given
        if not 0 <= missing <= len(self.defaults):
            raise ValueError(f"{self.name} has {len(self.items)} values, not {given}")
        kinds = self.items[given:]
        defaults = self.defaults[len(self.defaults) - missing :]
        return self.make([*items, *(kind.admit(value) for kind, value in zip(kinds, defaults, strict=True))])

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        schema: Schema = {}
        body: Schema | None = schema
        if isinstance(definitions, Definitions):
            schema, body = definitions.describe_tuple(self, len(self.items))
        if body is None:
            return schema

        titles: list[Schema] = [{} if self.of is tuple else {"title": name} for name in self.names]
        items = [title | kind.json_schema(definitions) for title, kind in zip(titles, self.items, strict=True)]
        required = len(items) - len(self.defaults)
        body.update(type="array", prefixItems=items, minItems=required, maxItems=len(items))
        return schema

    def size(self, value: Any) -> int:
        return 5 + sum(kind.size(item) for kind, item in zip(self.items, value, strict=True))


def is_named_tuple(cls: type) -> bool:
    """Return whether the class is a NamedTuple."""
    return issubclass(cls, tuple) and hasattr(cls, "_field_defaults")


_TYPE: Final = "_moot_type"
"""The class attribute that caches a NamedTuple's state type, so that a list of them fits every field with that declaration.

While the type is being built, the attribute holds the recursion depth.
"""


@unpausable
def named_tuple_type(cls: Any, resolve: Callable[[Any, type], StateType]) -> FixedTupleType:
    """Return the state type of a NamedTuple. Raises TypeError or ValueError.

    resolve: returns the type of an annotation, given the class that declares it.
    """
    found: FixedTupleType | int = vars(cls).get(_TYPE, 0)
    if isinstance(found, FixedTupleType):
        return found
    # A frozen class caches its type before resolving its fields. A NamedTuple that contains itself only through such a class is
    # therefore entered at most twice; any other cycle would recurse indefinitely.
    if found > 1:
        raise TypeError("a NamedTuple that contains itself cannot be stored: make it a frozen dataclass")
    setattr(cls, _TYPE, found + 1)
    try:
        made = _made_type(cls, resolve)
    except BaseException:
        setattr(cls, _TYPE, found)
        raise
    inner: FixedTupleType | int = vars(cls)[_TYPE]
    if isinstance(inner, FixedTupleType):
        return inner  # the frozen class already references this one
    setattr(cls, _TYPE, made)
    return made


def _made_type(cls: Any, resolve: Callable[[Any, type], StateType]) -> FixedTupleType:
    base = next(kind for kind in reversed(cls.__mro__) if "_field_defaults" in vars(kind))
    annotations = inspect.get_annotations(base)
    items: dict[str, StateType] = {}
    for name in cls._fields:
        try:
            items[name] = resolve(annotations[name], cls)
            if name in cls._field_defaults:
                with uncounted():
                    items[name].check(cls._field_defaults[name])
        except (TypeError, ValueError) as error:
            raise prefix_error(error, f"{cls.__name__}.{name}") from None
    check_items(cls.__name__, items.values())
    return FixedTupleType(cls.__name__, items, cls, tuple(cls._field_defaults.values()))
