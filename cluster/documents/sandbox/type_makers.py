"""Charges for the calls that make a type, such as `Enum("Suit", names)`, and for those through one, such as `list[int](items)`.

Authors derive from these classes and name them in annotations, so the sandbox cannot replace them with functions that charge.
"""

from __future__ import annotations

import enum
import typing
from collections.abc import Iterator, Sized
from types import GenericAlias
from typing import Any, Final, NoReturn

from cluster.documents.meter import METER, charge
from cluster.documents.sandbox.author_types import GUARDS_BY_TYPE, ChargingAlias
from cluster.documents.sandbox.collection_types import DefaultDict, Deque, OrderedDict
from cluster.documents.sandbox.instrument import TYPE_MAKERS
from cluster.documents.sandbox.iteration import list_of

TYPE_STEPS: Final = 256
MEMBER_STEPS: Final = 32
CHARACTER_STEPS: Final = 8
"""Steps for making a type, for each of its members, and for each character of a text that names members."""


class _TypedDictMeta(type):
    """The metaclass of `TypedDict`. With that of Python, calling the class would call `dict` itself, which does not charge."""

    def __new__(cls, name: str, bases: tuple[type, ...], members: dict[str, Any], total: bool = True) -> _TypedDictMeta:
        if bases != (dict,) and not all(isinstance(base, cls) or base is typing.Generic for base in bases):
            raise TypeError("a TypedDict derives only from other TypedDicts and from Generic")
        return super().__new__(cls, name, bases, members)

    def __call__(cls, /, *arguments: Any, **named: Any) -> Any:
        if cls is TypedDict:
            return _typed_dict(*arguments, **named)
        return GUARDS_BY_TYPE[dict](*arguments, **named) if arguments else named

    def __subclasscheck__(cls, other: object) -> NoReturn:
        raise TypeError("TypedDict does not support instance and class checks")

    __instancecheck__ = __subclasscheck__


TypedDict: Final = _TypedDictMeta("TypedDict", (dict,), {"__module__": "typing"})
"""typing.TypedDict. Moot never reads the keys that such a class declares."""


def _typed_dict(typename: str, fields: Any, /, *, total: bool = True) -> type:
    """`TypedDict("Shape", {"sides": int})`."""
    return _TypedDictMeta(typename, (TypedDict,), {"__annotations__": GUARDS_BY_TYPE[dict](fields), "__module__": "typing"})


_MAKERS: Final = frozenset(
    map(id, [TypedDict, *(getattr(enum, name, None) or getattr(typing, name) for name in TYPE_MAKERS - {"TypedDict"})])
)


def type_maker(function: Any) -> Any:
    """What a call that names one of `TYPE_MAKERS` calls. A class of the author may have such a name too."""
    if METER.loads or id(function) not in _MAKERS:
        return function

    def charging(*arguments: Any, **named: Any) -> Any:
        charge(TYPE_STEPS)
        return function(*map(_paid, arguments), **{name: _paid(each) for name, each in named.items()})

    return charging


def _paid(argument: Any) -> Any:
    if isinstance(argument, Iterator):
        argument = list_of(argument)
    if isinstance(argument, Sized):
        charge(len(argument) * (CHARACTER_STEPS if isinstance(argument, str) else MEMBER_STEPS))
    return argument


def generic(value: Any) -> Any:
    """A subscript of a built-in type, which charges like the type when it is called."""
    if type(value) is GenericAlias and value.__origin__ in GUARDS_BY_TYPE:
        return ChargingAlias(value.__origin__, value.__args__)  # type: ignore[arg-type]
    return value


TYPING_COLLECTIONS: Final[dict[str, object]] = {
    name: type(getattr(typing, name))(kind, parameters, name=name)
    for name, kind, parameters in (("DefaultDict", DefaultDict, 2), ("Deque", Deque, 1), ("OrderedDict", OrderedDict, 2))
}
"""The aliases of `typing` that can be called, for the classes that charge. Code before format 4 has those of Python."""
