"""The operations on type expressions, such as `Optional[int]`, with one outcome on every Python (`PORTABLE_TYPES`).

Each version of `typing` accepts other mistakes, such as `Optional[[]]` and `(int | None) | 2`. These functions raise TypeError
before Python sees such an operand. rewrite/type_operations.py inserts the calls.
"""

from __future__ import annotations

import functools
import typing
from collections.abc import Callable
from types import FunctionType, NoneType
from typing import Any, Final

from cluster.documents.meter import METER
from cluster.documents.sandbox.author_types import EXPRESSION_TYPES, UNION_TYPES
from cluster.documents.state.large_values import charge_key
from cluster.documents.stored_formats.rules import PORTABLE_TYPES

_QUALIFIERS: Final[tuple[object, ...]] = (typing.ClassVar, typing.Final)
_GENERATOR_PARAMETERS: Final = 3


class _Form:
    """A stand-in for a member of `typing` that is a class in some Python versions and an instance in others.

    Code can only subscript it or derive from it.
    """

    __module__ = "typing"
    __slots__ = ("_moot_form",)
    __iter__ = None  # Python would iterate by subscripting

    def __init__(self, form: Any) -> None:
        self._moot_form = form

    def __getitem__(self, key: Any) -> Any:
        return _subscript(self._moot_form, key)

    def __mro_entries__(self, bases: tuple[Any, ...]) -> tuple[Any, ...]:
        if self._moot_form is not typing.Protocol:
            raise TypeError("a class cannot derive from a special form")
        return (typing.Protocol,)


_Form.__name__ = _Form.__qualname__ = "_SpecialForm"

FORMS: Final[dict[str, object]] = {name: _Form(getattr(typing, name)) for name in ("Annotated", "Protocol", "Union")}
"""The members of `typing` that code imports as stand-ins."""


def type_variable(name: str, *constraints: Any, bound: Any = None, covariant: Any = False, contravariant: Any = False) -> Any:
    """typing.TypeVar, with the parameters of Python 3.11."""
    if not isinstance(name, str):
        raise TypeError("the name of a TypeVar must be a string")
    for each in (*constraints, bound):
        _subscript(typing.Optional, each)  # from Python 3.12 on, TypeVar does not check them
    make: Any = typing.TypeVar
    return make(name, *constraints, bound=bound, covariant=covariant, contravariant=contravariant)


type_variable.__name__ = type_variable.__qualname__ = "TypeVar"


def subscripted(value: Any) -> Any:
    """Return the object that code subscripts in place of a value."""
    if type(value) in EXPRESSION_TYPES and METER.semantics >= PORTABLE_TYPES:
        return _Form(value)
    return value


def _subscript(form: Any, key: Any) -> Any:
    arguments = key if type(key) is tuple else (key,)
    if form is typing.Annotated:
        _check_annotated(arguments)
    elif form is not typing.Literal:
        _check_arguments(form, arguments)

    if form is typing.Generator:  # Python 3.13 has defaults for all but the first
        key = arguments + (None,) * (_GENERATOR_PARAMETERS - len(arguments))
    is_union = form is typing.Union or form is typing.Optional or type(form) in UNION_TYPES
    _check_hash(key, is_member=is_union)
    return form[key]


def _check_annotated(arguments: tuple[Any, ...]) -> None:
    if len(arguments) < 2:
        raise TypeError("Annotated takes a type and at least one value")
    if not _is_qualifier(arguments[0]):
        _check_type(arguments[0])


def _check_arguments(form: Any, arguments: tuple[Any, ...]) -> None:
    if not arguments and form is not typing.Tuple:  # noqa: UP006
        raise TypeError("a type argument is missing")
    if form is typing.Callable and isinstance(arguments[0], list):
        arguments = (*arguments[0], *arguments[1:])
    substitutes = bool(typing.get_args(form))  # as in `Optional[T][int]`
    may_be_returned = form is typing.Union and _in_command()  # `Union[True]` may find the cached `Union[1]`
    for each in arguments:
        if substitutes or may_be_returned:
            _check_type(each)
        else:
            _check_argument(each)


def _check_argument(value: object) -> None:
    """Raise TypeError for an argument that only some Pythons accept.

    All accept most other objects. A class body passes one if a member hides a type: `date: Optional[date] = field()`.
    """
    if value is typing.Generic or isinstance(value, slice | tuple | _Form) or _is_qualifier(value):
        raise TypeError("this value cannot be part of a type expression")


def _check_type(value: object) -> None:
    """Raise TypeError unless a value is a type, or stands for one as a string, a metered constructor and None do."""
    _check_argument(value)
    if type(value) not in EXPRESSION_TYPES and not isinstance(value, type | str | FunctionType | NoneType):
        raise TypeError("this part of a type expression must be a type")


def _is_qualifier(value: object) -> bool:
    return any(value is each or typing.get_origin(value) is each for each in _QUALIFIERS)


def _check_hash(value: object, *, is_member: bool) -> None:
    """Raise TypeError if it matters whether, or how often, Python hashes a value. is_member: whether it goes into a union."""
    charge_key(value)
    steps = METER.steps_charged
    try:
        hash(value)
    except TypeError:
        if is_member:  # only later Pythons accept `Annotated[int, []]` there
            raise
    if METER.steps_charged != steps and _in_command():
        raise TypeError("a command cannot build a type expression from an object with its own __hash__")


def _in_command() -> bool:
    return METER.runs and not METER.loads


def uniting(native: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
    """Wrap the operator `|` or `|=`, so that it checks the operands if one is a type expression."""

    @functools.wraps(native)
    def operate(left: Any, right: Any, /) -> Any:
        if (type(left) in EXPRESSION_TYPES or type(right) in EXPRESSION_TYPES) and METER.semantics >= PORTABLE_TYPES:
            return native(_member(left, right), _member(right, left))
        return native(left, right)

    return operate


def _member(operand: Any, other: Any) -> Any:
    """Return an operand of `|` as the member of a union."""
    if isinstance(operand, FunctionType):
        operand = getattr(operand, "_moot_kind", operand)
    _check_type(operand)
    _check_hash(operand, is_member=True)
    if isinstance(operand, str | FunctionType) and type(other) in UNION_TYPES:  # `Optional[A]` accepts it, but not `A | None`
        raise TypeError("a union can be extended only with a type: write Union[...] with all members")
    return operand
