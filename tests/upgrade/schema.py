"""Generators of a textual description of an encoded type, and of sample values that fill all its fields.

Both are derived from the annotations through `msgspec.inspect`, so a new field is covered automatically.
"""

from __future__ import annotations

import dataclasses
import enum
import itertools
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import msgspec
from msgspec import inspect

TEXTS = ("n{}", "{:032x}", "{:064x}")
"""Candidates for a text with a pattern."""

Hidden = Callable[[str], bool]
"""Whether a release did not have this: `Type.field`, `Type` as the member of a union, or `Enum.MEMBER`."""


def nothing_hidden(name: str) -> bool:
    return False


# -- descriptions ------------------------------------------------------------------------------------------------------------


class Descriptions:
    """The textual descriptions of types, by name.

    renamed: maps `Type` or `Type.field` to its other name, where that differs from the current one.
    hidden: the parts to omit.
    """

    def __init__(self, renamed: Mapping[str, str], hidden: Hidden = nothing_hidden) -> None:
        self._renamed = renamed
        self._hidden = hidden
        self.types: dict[str, list[str]] = {}
        """The lines of each type that was described, nested ones too."""
        self.classes: dict[str, type] = {}
        """The classes of these types."""

    def name(self, cls: type) -> str:
        """The name of a class; with its module if another class has the name already."""
        name = self._renamed.get(cls.__name__, cls.__name__)
        if self.classes.setdefault(name, cls) is not cls:
            name = f"{cls.__module__.rpartition('.')[2]}.{name}"
            name = self._renamed.get(name, name)
        assert self.classes.setdefault(name, cls) is cls, f"{cls} needs another name"
        return name

    def field(self, cls: type, field: str) -> str:
        return self._renamed.get(f"{cls.__name__}.{field}", field)

    def of(self, kind: Any) -> str:
        """A type in one line. Classes are named there and described in `types`."""
        match kind:
            case inspect.StructType(cls=cls):
                name = self.name(cls)
                if name not in self.types:
                    self.types[name] = []  # a type may contain itself
                    self.types[name] = self._struct(kind)
                return name
            case inspect.EnumType(cls=cls):
                self.enum(cls)
                return self.name(cls)
            case inspect.UnionType(types=types):
                seen = [each for each in types if not self._hidden(getattr(getattr(each, "cls", None), "__name__", ""))]
                return " | ".join(sorted(self.of(each) for each in seen))
            case inspect.TupleType(item_types=types):
                return f"({', '.join(self.of(each) for each in types)})"
            case inspect.ListType(item_type=item) | inspect.VarTupleType(item_type=item):
                return f"list[{self.of(item)}]{_bounds(kind)}"
            case inspect.DictType(key_type=key, value_type=value):
                return f"dict[{self.of(key)}, {self.of(value)}]{_bounds(kind)}"
            case inspect.Metadata(type=inner):
                return self.of(inner)
        return type(kind).__name__.removesuffix("Type").lower() + _bounds(kind)

    def enum(self, cls: type[enum.Enum]) -> None:
        """Describe an enumeration. The order of its members means nothing."""
        members = [each for each in cls.__members__.values() if not self._hidden(f"{cls.__name__}.{each.name}")]
        self.types[self.name(cls)] = ["enum", *[f"{each.name} = {each.value!r}" for each in members]]

    def _struct(self, kind: inspect.StructType) -> list[str]:
        lines = ["array" if kind.array_like else "object"]
        if kind.tag is not None:
            lines[0] += f", tag {kind.tag!r}"
        if kind.forbid_unknown_fields:
            lines[0] += ", no further fields"
        added = ""
        for field in kind.fields:
            full = f"{kind.cls.__name__}.{field.name}"
            if self._hidden(full):
                added = full
                continue
            if added and kind.array_like:
                lines.append(f"{added} must be the last one: fields of an array are known by their place")
            name = self.field(kind.cls, field.name) if field.name == field.encode_name else field.encode_name
            lines.append(f"{name}: {self.of(field.type)}{'' if field.required else ', may be missing'}")
        return lines


def _bounds(kind: Any) -> str:
    """What is checked beside the type, where something is."""
    names = ("min_length", "max_length", "gt", "ge", "lt", "le", "pattern")
    found = [f"{name} {getattr(kind, name)!r}" for name in names if getattr(kind, name, None) is not None]
    return f" ({', '.join(found)})" if found else ""


# -- values ------------------------------------------------------------------------------------------------------------------


class Values:
    """A generator of sample values that together cover each member of every union and enumeration.

    All numbers are distinct, so that reordered fields are detected.

    made: for a class, the fields whose values its decoder validates, computed from a number.
    """

    def __init__(self, made: Mapping[str, Callable[[int], Mapping[str, Any]]]) -> None:
        self._made = made
        self._numbers = itertools.count(1)

    def of(self, kind: Any) -> list[Any]:
        number = next(self._numbers)
        match kind:
            case inspect.StructType():
                return self._structs(kind, number)
            case inspect.EnumType(cls=cls):
                return list(cls)
            case inspect.UnionType(types=types):
                return [value for each in types for value in self.of(each)]
            case inspect.TupleType(item_types=types):
                return [tuple(each) for each in self._together([self.of(item) for item in types])]
            case inspect.VarTupleType(item_type=item):
                return [tuple(self.of(item)[: kind.max_length])]
            case inspect.ListType(item_type=item):
                return [self.of(item)[: kind.max_length]]
            case inspect.DictType(key_type=key, value_type=value):
                return [{self.of(key)[0]: each} for each in self.of(value)]
            case inspect.Metadata(type=inner):
                return self.of(inner)
            case inspect.IntType():
                low = kind.ge if kind.ge is not None else 0
                high = kind.le if kind.le is not None else kind.lt - 1 if kind.lt is not None else 1 << 62
                return [low + number % (high - low + 1)]
            case inspect.FloatType():
                return [number + 0.5]
            case inspect.StrType():
                return [next(text for text in (each.format(number) for each in TEXTS) if re.search(kind.pattern or "", text))]
            case inspect.BytesType() | inspect.ByteArrayType():
                return [number.to_bytes(2, "big").rjust(kind.min_length or 2, b"\xaa")]
            case inspect.BoolType():
                return [True, False]
            case inspect.LiteralType(values=values):
                return list(values)
            case inspect.NoneType():
                return [None]
            case inspect.AnyType():
                return [number]
            case inspect.RawType():
                return [msgspec.Raw(str(number).encode())]
        raise AssertionError(f"no values for {kind}: add them here")

    def _structs(self, kind: inspect.StructType, number: int) -> list[Any]:
        made = self._made.get(kind.cls.__name__, lambda number: {})(number)
        names = [field.name for field in kind.fields]
        columns = [[made[field.name]] if field.name in made else self.of(field.type) for field in kind.fields]
        return [kind.cls(**dict(zip(names, row, strict=True))) for row in self._together(columns)] or [kind.cls()]

    def _together(self, columns: list[list[Any]]) -> Iterator[tuple[Any, ...]]:
        """Rows in which each value of each column is at least once."""
        for row in range(max(map(len, columns), default=0)):
            yield tuple(column[row % len(column)] for column in columns)


def shown(value: Any, names: Descriptions) -> Any:
    """A value as JSON, with the names of its fields."""
    if isinstance(value, msgspec.Struct):
        fields = value.__struct_fields__
        return {
            names.field(type(value), field): shown(getattr(value, field), names)
            for field in fields
            if not names._hidden(f"{type(value).__name__}.{field}")
        }
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: shown(getattr(value, field.name), names) for field in dataclasses.fields(value)}
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value).hex()
    if isinstance(value, msgspec.Raw):
        return bytes(value).decode()
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, dict):
        return {str(key): shown(each, names) for key, each in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [shown(each, names) for each in value]
    return value
