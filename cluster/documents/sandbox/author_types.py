"""Defines how types and modules appear to author code, where `int` is a metered function and a state List is a `list`."""

from __future__ import annotations

import collections.abc
import re
import typing
from types import BuiltinFunctionType, FunctionType, GenericAlias, MethodType, ModuleType, UnionType
from typing import Any, Final
from uuid import UUID

from cluster.documents.local_time.zones import ZoneInfo
from cluster.documents.meter import ITEMS_PER_STEP, METER, charge_since, with_allowance
from cluster.documents.portable.unicode_versions import has_newer
from cluster.documents.sandbox.constants import ORDINARY
from cluster.documents.state import Dict, List, Text
from cluster.documents.stored_formats.rules import LIBRARY_STEPS, PORTABILITY, PORTABLE_TYPES, STATE_ISINSTANCE

PREFIX: Final = "moot_bundle_"
"""The name prefix of the package that contains a bundle's modules."""
_PACKAGE: Final = re.compile(rf"{PREFIX}\w+[./]")

GUARDS_BY_TYPE: Final[dict[Any, Any]] = {}
TYPES_BY_GUARD: Final[dict[Any, type]] = {}
"""Maps each guard (metered constructor) to the type that it replaces. author_builtins.py fills both tables."""

_KNOWN_AS: Final[dict[type, type]] = {**ORDINARY, List: list, Dict: dict, Text: str}
_ALSO: Final[dict[type, tuple[type, ...]]] = {dict: (dict, Dict), list: (list, List), str: (str, Text)}
"""For each built-in type, the types that count as its instances in author code."""
_RENAMED: Final = {
    "_LiteralSpecialForm": "_SpecialForm",
    "_TypedCacheSpecialForm": "_SpecialForm",
    "_UnionGenericAlias": "UnionType",
    "builtin_method": "builtin_function_or_method",
}
UNION_TYPES: Final = frozenset((UnionType, type(typing.Optional[int])))  # noqa: UP045
"""The classes of `int | None` and `Optional[int]`, which Python 3.14 merged."""
_CLOSED: Final = (type, FunctionType, BuiltinFunctionType, MethodType, ModuleType)


def as_named(text: str) -> str:
    """Remove the bundle's package prefix from an interpreter message, so that it shows the author's module and file names."""
    return _PACKAGE.sub("", text)


def type_of(value: object, /) -> Any:
    """type(value)."""
    kind = value.__class__
    if issubclass(kind, _CLOSED):
        raise TypeError("type() cannot be applied to a class, function or module in a document")
    if (kind in EXPRESSION_TYPES or kind.__module__ == "typing") and METER.semantics >= PORTABLE_TYPES:
        raise TypeError("type() cannot be applied to a type expression in a document")
    if isinstance(value, ZoneInfo):
        return value._moot_class
    kind = _KNOWN_AS.get(kind, kind)
    return GUARDS_BY_TYPE.get(kind, kind)


def ordinary(kind: type) -> type:
    """Return the built-in type that authors see in place of one of Moot's types."""
    return _KNOWN_AS.get(kind, kind)


def name_of(value: Any) -> str:
    """Return the `__name__` of a class or a function. Raises AttributeError."""
    found = TYPES_BY_GUARD.get(value, value) if callable(value) else value
    if isinstance(found, type):
        return portable_name(_KNOWN_AS.get(found, found)).lstrip("@")
    if (isinstance(found, property) or typing.get_origin(found) is typing.Union) and METER.semantics >= PORTABILITY:
        raise AttributeError("__name__")  # only some Python versions have one
    if isinstance(found, UnionType):  # it has one since Python 3.14
        raise AttributeError("__name__")
    return str(found.__name__).lstrip("@")


def portable_name(kind: type) -> str:
    """Return a version-independent name for a class. Some built-in classes have different names in different versions."""
    if kind is UnionType:
        return "UnionType"
    renamed = METER.semantics >= PORTABILITY and kind.__module__ in ("builtins", "typing")
    return _RENAMED.get(kind.__name__, kind.__name__) if renamed else kind.__name__


def is_special_form(value: object) -> bool:
    """Return whether this is a member of `typing` that is a class in some Python versions and an instance in others."""
    if METER.semantics < PORTABILITY:
        return value is typing.Union
    is_union = isinstance(value, type) and portable_name(value) == "UnionType"  # since Python 3.14 that is `typing.Union`
    return is_union or value is typing.Union or value is typing.Annotated


def instances_of(kind: Any) -> Any:
    """Return the types that isinstance checks for when an author names this type."""
    if METER.semantics >= STATE_ISINSTANCE:
        return _ALSO.get(kind, kind)
    return (str, Text) if kind is str else kind


class _Pattern(type):
    """The metaclass of the patterns that make `case dict():` and the like also match the state's containers."""

    def __instancecheck__(cls, value: object) -> bool:
        kind = cls.__bases__[0]
        return isinstance(value, _ALSO[kind] if METER.semantics >= STATE_ISINSTANCE else kind)


class _DictPattern(dict[Any, Any], metaclass=_Pattern):
    """The replacement for `dict` in `match` patterns, which also matches the state's Dict."""

    __slots__ = ()


class _ListPattern(list[Any], metaclass=_Pattern):
    """The replacement for `list` in `match` patterns, which also matches the state's List."""

    __slots__ = ()


class _StrPattern(str, metaclass=_Pattern):
    """The replacement for `str` in `match` patterns, which also matches the state's Text."""

    __slots__ = ()


PATTERNS: Final[dict[str, type]] = {"dict": _DictPattern, "list": _ListPattern, "str": _StrPattern}
"""The classes that replace built-in types in `match` patterns."""


class _Alias(type):
    """The metaclass of a type alias such as `Price = Decimal`. Calling the alias is metered; otherwise it acts as the type."""

    _moot_kind: type

    def __new__(cls, name: str, bases: tuple[type, ...], members: dict[str, Any]) -> _Alias:
        if any(isinstance(base, _Alias) for base in bases):
            raise TypeError(f"cannot subclass {bases[0].__name__}, which would bypass the step budget: use composition")
        return super().__new__(cls, name, bases, members)

    def __call__(cls, *arguments: Any, **named: Any) -> Any:
        return GUARDS_BY_TYPE[cls._moot_kind](*arguments, **named)

    def __instancecheck__(cls, value: object) -> bool:
        return isinstance(value, instances_of(cls._moot_kind))

    def __eq__(cls, other: object) -> bool:
        return other is cls or other is GUARDS_BY_TYPE[cls._moot_kind]

    def __hash__(cls) -> int:
        return hash(GUARDS_BY_TYPE[cls._moot_kind])


class ChargingAlias(GenericAlias):
    """A generic alias such as `list[int]` that is used as a value. Calling it is metered."""

    def __call__(self, /, *arguments: Any, **named: Any) -> Any:
        return with_allowance(GUARDS_BY_TYPE[self.__origin__], *arguments, **named)


ChargingAlias.__name__ = ChargingAlias.__qualname__ = "GenericAlias"

_TYPING_BASES: Final = (vars(typing)["_SpecialForm"], vars(typing)["_BaseGenericAlias"])
EXPRESSION_TYPES: Final[frozenset[type]] = frozenset(
    {kind for kind in vars(typing).values() if isinstance(kind, type) and issubclass(kind, _TYPING_BASES)}
    | {GenericAlias, ChargingAlias, type(collections.abc.Callable[[], None]), UnionType, typing.NewType, typing.TypeVar}
)
"""The classes of the types that are not classes themselves, such as `Optional`, `list[int]` and `int | None`."""


_NEWER_UUID_VERSIONS: Final = (6, 7, 8)
"""The versions that UUID() accepts only since Python 3.14."""


class _ChargingUuid(type):
    """The metaclass that meters `UUID(text)`, which scans the whole string before it rejects a long one."""

    def __call__(cls, *arguments: Any, **named: Any) -> UUID:
        if METER.semantics >= LIBRARY_STEPS:
            for given in (*arguments, *named.values()):
                charge_since(LIBRARY_STEPS, len(given) // ITEMS_PER_STEP if isinstance(given, str) else 0)
                if isinstance(given, str) and has_newer(given) and METER.semantics >= PORTABILITY:
                    raise ValueError("badly formed hexadecimal UUID string")
        made = UUID(*arguments, **named)
        if named.get("version", arguments[5] if len(arguments) > 5 else None) in _NEWER_UUID_VERSIONS:
            raise ValueError("illegal version number")
        return made

    def __instancecheck__(cls, value: object) -> bool:
        return isinstance(value, UUID)


class AuthorUuid(UUID, metaclass=_ChargingUuid):
    """The class that authors import as UUID. Calling it returns an instance of the real `uuid.UUID`."""

    __slots__ = ()
    _moot_kind = UUID


AuthorUuid.__name__ = AuthorUuid.__qualname__ = "UUID"
AuthorUuid.__module__ = "uuid"
GUARDS_BY_TYPE[UUID] = AuthorUuid
TYPES_BY_GUARD[AuthorUuid] = UUID


def alias_of(kind: type, methods: dict[str, Any]) -> type:
    """Return the class for an alias of a built-in type. `methods` are the metered methods that instrumentation leaves to it."""
    charging = {name: staticmethod(method) for name, method in methods.items()}
    return _Alias(kind.__name__, (kind,), {"__slots__": (), "_moot_kind": kind, **charging})
