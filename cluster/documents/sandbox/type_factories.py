"""Meters calls that create a type, such as `Enum("Suit", names)`, and calls of generic aliases, such as `list[int](items)`.

Authors subclass these classes and use them in annotations, so the sandbox cannot replace them with metered functions.
"""

from __future__ import annotations

import enum
import typing
from collections.abc import Iterator, Sized
from types import GenericAlias
from typing import Any, Final, NoReturn

from cluster.documents.meter import METER, charge_since, with_allowance
from cluster.documents.sandbox.author_types import GUARDS_BY_TYPE, ChargingAlias
from cluster.documents.sandbox.iteration import list_of
from cluster.documents.sandbox.rewrite.instrument import TYPE_MAKERS
from cluster.documents.sandbox.stdlib.collection_types import DefaultDict, Deque, OrderedDict
from cluster.documents.sandbox.type_expressions import type_variable
from cluster.documents.state.quoting import charge_quote
from cluster.documents.stored_formats.rules import FULL_METERING

TYPE_STEPS: Final = 256
MEMBER_STEPS: Final = 32
CHARACTER_STEPS: Final = 8
"""The steps charged per created type, per member, and per character of a string that lists members."""


class _TypedDictMeta(type):
    """The metaclass of the sandbox's `TypedDict`.

    With Python's own metaclass, calling a `TypedDict` class would call the unmetered `dict`.
    """

    def __new__(cls, name: str, bases: tuple[type, ...], members: dict[str, Any], total: bool = True) -> _TypedDictMeta:
        if bases != (dict,) and not all(isinstance(base, cls) or base is typing.Generic for base in bases):
            raise TypeError("a TypedDict can only derive from other TypedDicts and from Generic")
        return super().__new__(cls, name, bases, members)

    def __call__(cls, /, *arguments: Any, **named: Any) -> Any:
        if cls is TypedDict:
            return _typed_dict(*arguments, **named)
        return with_allowance(GUARDS_BY_TYPE[dict], *arguments, **named) if arguments else named

    def __subclasscheck__(cls, other: object) -> NoReturn:
        raise TypeError("TypedDict does not support instance and class checks")

    __instancecheck__ = __subclasscheck__


TypedDict: Final = _TypedDictMeta("TypedDict", (dict,), {"__module__": "typing"})
"""typing.TypedDict. Moot never reads the keys that such a class declares."""


def _typed_dict(typename: str, fields: Any, /, *, total: bool = True) -> type:
    """`TypedDict("Shape", {"sides": int})`."""
    return _TypedDictMeta(
        typename, (TypedDict,), {"__annotations__": with_allowance(GUARDS_BY_TYPE[dict], fields), "__module__": "typing"}
    )


_MAKERS: Final = frozenset(
    map(
        id,
        [
            TypedDict,
            type_variable,
            *(getattr(enum, name, None) or getattr(typing, name) for name in TYPE_MAKERS - {"TypedDict"}),
        ],
    )
)


def type_maker(function: Any) -> Any:
    """Return the callee for a call to a name in `TYPE_MAKERS`, metered unless it is an author's class with that name."""
    if METER.loads or id(function) not in _MAKERS:
        return function

    def charging(*arguments: Any, **named: Any) -> Any:
        charge_since(FULL_METERING, TYPE_STEPS)
        return function(*map(_charge_argument, arguments), **{name: _charge_argument(each) for name, each in named.items()})

    return charging


def defined_class(cls: Any) -> Any:
    """Return a new class. If it is an enum, meter calls such as `Suit(value)`, in which Python hashes and quotes the value."""
    if isinstance(cls, enum.EnumType) and cls.__members__:
        type.__setattr__(cls, "__new__", staticmethod(_member))
    return cls


def _member(cls: type[enum.Enum], value: object) -> enum.Enum:
    charge_quote(value)
    return enum.Enum.__new__(cls, value)


def _charge_argument(argument: Any) -> Any:
    if isinstance(argument, Iterator):
        argument = with_allowance(list_of, argument)
    if isinstance(argument, Sized):
        charge_since(FULL_METERING, len(argument) * (CHARACTER_STEPS if isinstance(argument, str) else MEMBER_STEPS))
    return argument


def generic(value: Any) -> Any:
    """Wrap a subscripted built-in type so that calling it is metered like the type itself."""
    if type(value) is GenericAlias and value.__origin__ in GUARDS_BY_TYPE:
        return ChargingAlias(value.__origin__, value.__args__)  # type: ignore[arg-type]
    return value


TYPING_COLLECTIONS: Final[dict[str, object]] = {
    name: type(getattr(typing, name))(kind, parameters, name=name)
    for name, kind, parameters in (("DefaultDict", DefaultDict, 2), ("Deque", Deque, 1), ("OrderedDict", OrderedDict, 2))
}
"""The callable aliases of `typing`, redirected to the metered classes. Before bundle format 4, code gets Python's own."""
