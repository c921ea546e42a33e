"""Immutable lists, dictionaries and sets for module and class attributes, which all documents on a node share.

They are read like ordinary containers, and anything computed from them is an ordinary list, dictionary or set. Instrumentation
passes each value that a module or class assigns through `constant`. While the modules load, decorators may still add entries.
An unbound method, as in `list.append(CONSTANT, 1)`, bypasses these classes, so instrumentation passes it through `mutator`.

A module may also hold an object without attributes, such as a rule that has only methods. `seal` prevents it from gaining any.
"""

from __future__ import annotations

from collections.abc import Callable
from types import FunctionType, MethodDescriptorType, WrapperDescriptorType
from typing import Any, Final, NoReturn

from msgspec import Struct, structs

from cluster.documents.meter import METER
from cluster.documents.sandbox.costs import charge_traversal
from cluster.documents.sandbox.ordered_sets import PlainSet
from cluster.documents.state.errors import known_as
from cluster.documents.stored_formats.rules import FROZEN_CONSTANTS, UNBOUND_MUTATORS


def _refuse(*_: object, **__: object) -> NoReturn:
    raise TypeError("cannot modify a constant, which all documents share: modify a copy, or declare a field")


def _while_loading(native: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a method that adds to a constant, so that it works only while the modules load."""

    def put(self: Any, *given: Any) -> Any:
        if not METER.loads:
            _refuse()
        return native(self, *map(constant, given))

    return put


@known_as("list")
class ConstantList(list[Any]):
    """An immutable list that is held by a module or a class."""

    __slots__ = ()
    append = _while_loading(list.append)
    extend = insert = remove = pop = clear = sort = reverse = _refuse
    __setitem__ = __delitem__ = __iadd__ = __imul__ = _refuse


@known_as("dict")
class ConstantDict(dict[Any, Any]):
    """An immutable dictionary that is held by a module or a class."""

    __slots__ = ()
    setdefault = _while_loading(dict.setdefault)
    __setitem__ = _while_loading(dict.__setitem__)
    update = pop = popitem = clear = _refuse
    __delitem__ = __ior__ = _refuse


@known_as("set")
class ConstantSet(PlainSet[Any]):
    """An immutable set that is held by a module or a class."""

    __slots__ = ()
    add = _while_loading(PlainSet.add)
    discard = remove = pop = clear = update = difference_update = intersection_update = _refuse
    symmetric_difference_update = __ior__ = __iand__ = __isub__ = __ixor__ = _refuse

    def __setattr__(self, name: str, items: dict[Any, None]) -> None:
        # The storage itself is constant, because the unbound methods of several classes would write to it.
        if METER.semantics >= UNBOUND_MUTATORS:
            if hasattr(self, name):
                check_mutable(self)
            items = ConstantDict(items)
        super().__setattr__(name, items)

    def _of(self, items: dict[Any, None]) -> PlainSet[Any]:
        made: PlainSet[Any] = PlainSet()
        made._items = items
        return made


ORDINARY: Final[dict[type, type]] = {ConstantList: list, ConstantDict: dict, ConstantSet: PlainSet}
"""The types that authors see in place of these classes."""
_UNBOUND: Final = frozenset({MethodDescriptorType, WrapperDescriptorType})


def check_mutable(value: object) -> None:
    """Raise TypeError for a constant, before a method of its base class changes it."""
    if type(value) in ORDINARY and METER.semantics >= UNBOUND_MUTATORS and not METER.loads:
        _refuse()


def mutator(method: Any) -> Any:
    """Return an attribute such as `value.append`. If it is an unbound built-in method, the result rejects constants."""
    return _checking(method) if type(method) in _UNBOUND else method


def _checking(method: Callable[..., Any]) -> Callable[..., Any]:
    def checked(receiver: Any, /, *arguments: Any, **named: Any) -> Any:
        check_mutable(receiver)
        return method(receiver, *arguments, **named)

    checked.__name__ = method.__name__
    return checked


class _NotUnbound(type):
    """The metaclass of `NotUnbound`."""

    def __instancecheck__(cls, value: object) -> bool:
        return type(value) not in _UNBOUND


class NotUnbound(str, metaclass=_NotUnbound):
    """A pattern for anything but an unbound built-in method. Like `str`, it passes the whole subject to its subpattern."""

    __slots__ = ()


ALIASES: Final[dict[Any, type]] = {}
"""Maps each metered constructor to the alias that a module holds after `Price = Decimal` (see author_types.py)."""


def constant(value: Any) -> Any:
    """Return the immutable form of a module's value. deploy/checks/mutable_globals.py reports values that have none."""
    if METER.semantics < FROZEN_CONSTANTS:
        return value
    if value.__class__ is FunctionType:
        return ALIASES.get(value, value)
    if value.__class__ in (list, dict, tuple, PlainSet):
        charge_traversal(value)
    return _constant(value)


def _constant(value: Any) -> Any:
    kind = value.__class__
    if kind is list:
        return ConstantList(map(_constant, value))
    if kind is dict:
        return ConstantDict({key: _constant(item) for key, item in value.items()})
    if kind is PlainSet:
        return ConstantSet(value)
    if kind is tuple:
        items = tuple(map(_constant, value))
        return items if any(one is not other for one, other in zip(items, value, strict=True)) else value
    return value


_SEALED: Final = "_moot_sealed"
"""The class attribute that holds the class's sealed instances, by id."""


def seal(value: Any) -> None:
    """Forbid setting attributes on an author's object that has none. Other instances of its class are unaffected."""
    kind = type(value)
    if _SEALED not in vars(kind):
        sealed: dict[int, Any] = {}

        def set_attribute(self: Any, name: str, new: Any) -> None:
            if id(self) in sealed or is_frozen(self):
                _refuse()
            super(kind, self).__setattr__(name, new)

        setattr(kind, _SEALED, sealed)
        kind.__setattr__ = set_attribute  # type: ignore[assignment]
    vars(kind)[_SEALED][id(value)] = value


def is_sealed(kind: type) -> bool:
    """Return whether a class has sealed instances."""
    return _SEALED in vars(kind)


_FROZEN: Final = "_moot_frozen_objects"
"""The class attribute that holds the instances that `freeze_object` has frozen, by id."""


def freeze_object(value: Any, attributes: dict[str, Any]) -> None:
    """Give an author's object its final attributes. Other instances of its class are unaffected."""
    kind = type(value)
    assign: Callable[[Any, str, Any], None] = structs.force_setattr if isinstance(value, Struct) else object.__setattr__
    for name, attribute in attributes.items():
        assign(value, name, attribute)
    if _FROZEN not in vars(kind):
        setattr(kind, _FROZEN, {})
        for name in ("__setattr__", "__delattr__"):
            setattr(kind, name, _unless_frozen(getattr(kind, name)))
    vars(kind)[_FROZEN][id(value)] = value


def _unless_frozen(native: Callable[..., None]) -> Callable[..., None]:
    return lambda value, *given: _refuse() if is_frozen(value) else native(value, *given)


def is_frozen(value: object) -> bool:
    """Return whether `freeze_object` has frozen this object."""
    return id(value) in vars(type(value)).get(_FROZEN, ())
