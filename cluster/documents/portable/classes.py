"""Class definitions with one outcome on every Python, from bundle format 5 on.

Python 3.13 changed two things. A `functools.partial` in an Enum is no longer a member, and the methods of a dataclass with
`slots=True` refer to the class that the decorator returns. In both cases, Moot keeps the behavior that authors can rely on: the
member exists, and `super()` works.
"""

from __future__ import annotations

import builtins
import enum
import functools
import inspect
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import FunctionType
from typing import Any

from cluster.documents.stored_formats.unbound_partial import UnboundPartial


class partial(UnboundPartial):
    """The `functools.partial` of bundle format 9 and later.

    As a descriptor, it is no member in a call of `Enum` on any Python. It raises TypeError there, instead of being left out.
    """

    __module__ = "functools"
    __slots__ = ()

    def __set_name__(self, owner: type, name: str) -> None:
        if isinstance(owner, enum.EnumType) and not _is_private(name):
            raise TypeError("a partial function can be a member of an Enum only in a class statement")


def _is_private(name: str) -> bool:
    return name.startswith("_") and (name.endswith("_") or "__" in name)


class _EnumBody(enum._EnumDict):
    """The namespace of an Enum's class statement, in which a `functools.partial` defines a member."""

    def __setitem__(self, name: str, value: Any) -> None:
        is_member = isinstance(value, functools.partial) and not _is_private(name)
        super().__setitem__(name, enum.member(value) if is_member else value)


class _EnumBuilder:
    """A stand-in for the metaclass in an Enum's class statement. It builds an ordinary Enum from an `_EnumBody`."""

    def __prepare__(self, name: str, bases: tuple[type, ...], **options: Any) -> enum._EnumDict:
        body = enum.EnumType.__prepare__(name, bases, **options)
        body.__class__ = _EnumBody
        return body

    def __call__(self, name: str, bases: tuple[type, ...], body: _EnumBody, **options: Any) -> type:
        return enum.EnumType(name, bases, body, **options)


def build_class(body: Callable[[], Any], name: str, /, *bases: Any, **options: Any) -> Any:
    """`__build_class__`, which executes a class statement."""
    if any(isinstance(base, enum.EnumType) for base in bases):
        options.setdefault("metaclass", _EnumBuilder())
    return builtins.__build_class__(body, name, *bases, **options)


def rebind_methods(old: type, new: type) -> None:
    """Make the methods of a class refer to it instead of the class that it replaces, as `super()` requires."""
    for function in _functions(new):
        for cell in function.__closure__ or ():
            with suppress(ValueError):  # the cell is empty
                if cell.cell_contents is old:
                    cell.cell_contents = new


def _functions(cls: type) -> Iterator[FunctionType]:
    """Yield the functions of a class's methods and properties. They include all that any Python rebinds by itself."""
    for member in map(inspect.unwrap, vars(cls).values()):
        found = (member.fget, member.fset, member.fdel) if isinstance(member, property) else (member,)
        yield from (each for each in found if isinstance(each, FunctionType))
