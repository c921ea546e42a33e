"""Metered operators for author code. Results match Python's, and work that depends on operand size is charged up front.

Integers are limited to a magnitude below 2**2048, so no single operation is slow or reaches a limit of the interpreter.

Invariant: these functions keep no state, and each costs the same on every supported Python.
"""

from __future__ import annotations

import operator
from collections import Counter, OrderedDict
from collections.abc import Callable, ItemsView, Iterable, KeysView, Mapping, ValuesView
from dataclasses import Field
from decimal import Decimal
from enum import Enum, EnumType, Flag
from functools import partial
from types import BuiltinFunctionType, FunctionType, MappingProxyType, MethodType, ModuleType
from typing import Any, Final, TypeVar

from cluster.documents.meter import ITEMS_PER_STEP, METER, charge, charge_items, charge_since, charge_visited, with_allowance
from cluster.documents.sandbox.author_types import UNION_TYPES
from cluster.documents.sandbox.constants import ConstantList
from cluster.documents.sandbox.costs import (
    COMPARED_PER_STEP,
    DECIMAL_BYTES,
    FREE_TYPES,
    FUNCTION_STEPS,
    SCALAR_TYPES,
    TIME_TYPES,
    charge_compare,
    charge_hash,
    charge_traversal,
    size_of,
)
from cluster.documents.sandbox.iteration import (
    DICT_VALUES,
    DICT_VIEWS,
    SIZED_TYPES,
    charge_copy,
    charge_rest,
    list_of,
    unpacked,
    unpacked_mapping,
)
from cluster.documents.sandbox.ordered_sets import PlainSet
from cluster.documents.sandbox.rounded_math import power
from cluster.documents.sandbox.type_expressions import uniting
from cluster.documents.state import Blob, Dict, Record
from cluster.documents.state.iterables import is_among, metered
from cluster.documents.state.large_values import charge_key
from cluster.documents.stored_formats import format_1
from cluster.documents.stored_formats.rules import (
    DECIMAL_MODULUS,
    EMPTY_DATACLASS_IDENTITY,
    ENUM_VALUES,
    FROZEN_CONSTANTS,
    FULL_METERING,
    IDENTITY_BY_VALUE,
    LIBRARY_STEPS,
    PORTABILITY,
    PORTABLE_UNIONS,
    POWERS,
    PYTHON_LIBRARY,
    SET_LIKE_VIEWS,
)

T = TypeVar("T")

NUMBER_BITS_MAX: Final = 2048
NUMBER_END: Final = 1 << NUMBER_BITS_MAX
_native_iadd: Final[Callable[[Any, Any], Any]] = operator.iadd
_native_imul: Final[Callable[[Any, Any], Any]] = operator.imul
_SEQUENCES: Final = (str, bytes, list, tuple)
_VALUE_VIEWS: Final = frozenset({ValuesView, type(OrderedDict[int, int]().values())})
_NUMBERS: Final = frozenset({Decimal, int})
_DICTIONARIES: Final = (dict, Dict, MappingProxyType, EnumType)
_SHARED_TYPES: Final = (type, FunctionType, BuiltinFunctionType, MethodType, ModuleType, Enum, Field, partial)


# Sequences and containers


def charge_shift(value: T) -> T:
    """Charge for the elements that shift when one is removed from a list, and return the list."""
    if value.__class__ is list:
        charge(len(value) // COMPARED_PER_STEP)  # type: ignore[arg-type]
    return value


def sliced(value: Any, start: Any, stop: Any, step: Any) -> Any:
    """value[start:stop:step]."""
    part = slice(start, stop, step)
    if value.__class__ in SIZED_TYPES or isinstance(value, _SEQUENCES):
        charge_items(len(range(*part.indices(len(value)))))
        if not isinstance(value, dict):
            return value[part]
    return sliceable(value)[part]


def sliceable(value: T) -> T:
    """Return the value, or raise TypeError for a dict-like one, which accepts a slice as a key only since Python 3.12."""
    if isinstance(value, _DICTIONARIES) and METER.semantics >= PORTABILITY:
        raise TypeError("unhashable type: 'slice'")
    return value


class _Spliced:
    """A proxy for the target list of a slice assignment, which meters the assignment.

    The steps for copying as many items as the list holds are already charged. If the assigned value has a known length, the
    proxy therefore charges only for `len(value) - len(list)` further items, if that number is positive.
    """

    __slots__ = ("_items",)

    def __init__(self, items: list[Any]) -> None:
        self._items = items

    def __setitem__(self, part: slice, values: Iterable[Any]) -> None:
        if values.__class__ in SIZED_TYPES:
            charge_since(FULL_METERING, max(len(values) - len(self._items), 0) // ITEMS_PER_STEP)  # type: ignore[arg-type]
            self._items[part] = values
        else:
            self._items[part] = list(metered(values))


def spliced(value: Any) -> Any:
    """Return the metered target of `value[start:stop] = values`."""
    return _Spliced(value) if value.__class__ is list else value


def contains(item: Any, container: Any) -> bool:
    """item in container."""
    kind = container.__class__
    if kind is str or kind is bytes:
        charge(len(container) // COMPARED_PER_STEP)
    elif kind is list or kind is tuple or kind is DICT_VALUES or kind is ConstantList:
        charge(len(container) // 2 * (1 + _steps_to_compare(item)))
    elif kind is range:
        charge(0 if item.__class__ is int else len(container))
    elif kind is EnumType and METER.semantics >= ENUM_VALUES:
        values = [member.value for member in container.__members__.values()]
        return isinstance(item, container) or contains(item, values)  # Python also accepts values since 3.12
    elif kind is not dict and METER.semantics >= FULL_METERING and (kind in _VALUE_VIEWS or not hasattr(kind, "__contains__")):
        steps = with_allowance(_steps_to_compare, item)
        if kind is ValuesView and container._mapping.__class__ is Dict:
            container = container._mapping._moot_values()
        return is_among(item, container, steps)
    else:
        charge_compare(item)

    return item in container


def _steps_to_compare(value: object) -> int:
    kind = value.__class__
    if kind in FREE_TYPES:
        return 0
    return len(value) // COMPARED_PER_STEP if kind is str or kind is bytes else charge_traversal(value)  # type: ignore[arg-type]


def is_same(left: Any, right: Any, /) -> bool:
    """left is right, except that equal immutable values count as the same object.

    Their real identity differs between a replica that just loaded the document and one that did not. Bundle format 1 exposes
    the real identity.
    """
    if METER.semantics < IDENTITY_BY_VALUE:
        return left is right
    if left.__class__ is not right.__class__:  # `type(price) is Price` after `Price = Decimal` compares by value
        is_guard = left.__class__ is FunctionType or right.__class__ is FunctionType
        return bool(left == right) if is_guard else _is_one_value(left, right)
    if isinstance(left, str | bytes | tuple) or left.__class__ in TIME_TYPES or _frozen_members(left.__class__) is not None:
        with_allowance(charge_compare, left)
    return _is_one_value(left, right)


def _is_one_value(left: Any, right: Any) -> bool:
    kind = left.__class__
    if kind in UNION_TYPES and right.__class__ in UNION_TYPES and METER.semantics >= PORTABLE_UNIONS:
        return bool(left == right)  # `typing` caches unions before Python 3.14
    if kind is right.__class__ and isinstance(left, Flag) and METER.semantics >= PORTABILITY:
        return bool(left.value == right.value)  # which combinations are cached depends on the Python version

    if kind is not right.__class__ or isinstance(left, Enum):
        return left is right
    if kind in SCALAR_TYPES or kind is str or kind is bytes or kind is Blob:
        return bool(left == right)
    if isinstance(left, tuple):
        return len(left) == len(right) and all(map(_is_one_value, left, right))

    members = _frozen_members(kind)
    if members is not None:
        return all(_is_one_value(getattr(left, name, None), getattr(right, name, None)) for name in members)
    return left is right


def _frozen_members(kind: Any) -> tuple[str, ...] | None:
    """Return the fields of a frozen dataclass or Struct, or None for any other class."""
    options = getattr(kind, "__dataclass_params__", None) or getattr(kind, "__struct_config__", None)
    if options is None or not options.frozen:
        return None
    names = getattr(kind, "__dataclass_fields__", None)
    if METER.semantics < EMPTY_DATACLASS_IDENTITY:  # raises AttributeError for a dataclass without fields
        return tuple(names or kind.__struct_fields__)
    return tuple(kind.__struct_fields__ if names is None else names)


def assignable(value: T) -> T:
    """Check the target object of an attribute assignment. Raises AttributeError if the object outlives the command."""
    if isinstance(value, Record):
        return value
    if isinstance(value, Enum) and METER.semantics >= ENUM_VALUES and value._name_ not in type(value).__members__:
        return value  # the author's `__init__` is still constructing it
    if isinstance(value, _SHARED_TYPES) and not (isinstance(value, partial) and METER.semantics < FROZEN_CONSTANTS):
        raise AttributeError("classes, functions, modules and enumeration members cannot be changed by a document")
    return value


# Arithmetic


def bounded(number: T) -> T:
    """Return `number`. Raises OverflowError for an integer with a magnitude of 2**2048 or more."""
    if number.__class__ is int and not -NUMBER_END < number < NUMBER_END:  # type: ignore[operator]
        raise OverflowError(f"integers in a document are limited to {NUMBER_BITS_MAX} bits")
    return number


def add(left: Any, right: Any, /) -> Any:
    kind = left.__class__
    if kind is int:
        result = left + right
        if right.__class__ is not int and METER.semantics >= LIBRARY_STEPS:
            return bounded(result)
        return result if -4611686018427387904 < result < 4611686018427387904 else bounded(result)
    if isinstance(left, _SEQUENCES) and isinstance(right, _SEQUENCES):
        charge_items(len(left) + len(right))
    elif kind is Decimal:
        _charge_decimals(left, right)
    return left + right


def iadd(left: Any, right: Any, /) -> Any:
    if left.__class__ is list:
        left += list_of(right)
        return left
    return add(left, right) if left.__class__ in SCALAR_TYPES or left.__class__ in SIZED_TYPES else _native_iadd(left, right)


def _is_view(value: object) -> bool:
    """Return whether this is a dict view, whose built-in operators would produce a set in hash order."""
    return value.__class__ in DICT_VIEWS or (isinstance(value, KeysView | ItemsView) and METER.semantics >= SET_LIKE_VIEWS)


def _apply_set_operator(native: Callable[[Any, Any], Any], left: Any, right: Any) -> Any:
    """Apply a set operator such as `-`. Where Python would delegate to a dict view, use insertion-ordered sets instead."""
    if left.__class__ in SCALAR_TYPES:
        return native(left, right)
    if not _is_view(left):
        if METER.semantics < SET_LIKE_VIEWS or not _is_view(right):
            return native(left, right)
        own = getattr(left, f"__{native.__name__.strip('_')}__", None)
        if left.__class__ is MappingProxyType and METER.semantics >= PORTABILITY:
            own = None  # it would delegate to the view
        if own is not None and (found := own(right)) is not NotImplemented:
            return found
    return with_allowance(lambda: native(PlainSet(list_of(left)), PlainSet(list_of(right))))


def sub(left: Any, right: Any, /) -> Any:
    kind = left.__class__
    if kind is int or kind is float:
        return bounded(left - right)
    if kind is Decimal:
        _charge_decimals(left, right)
    return bounded(_apply_set_operator(operator.sub, left, right))


def mul(left: Any, right: Any, /) -> Any:
    kind = left.__class__
    other = right.__class__
    if kind is int and other is int:
        result = left * right
        if -4611686018427387904 < result < 4611686018427387904:
            return result
        charge(left.bit_length() * right.bit_length() >> 16)
        return bounded(result)

    if kind is float or other is float:
        return left * right

    if isinstance(left, _SEQUENCES) and isinstance(right, int):
        charge_items(len(left) * max(right, 0))
    elif isinstance(right, _SEQUENCES) and isinstance(left, int):
        charge_items(len(right) * max(left, 0))
    elif isinstance(left, int) and isinstance(right, int):
        return mul(int(left), int(right))
    elif kind is Decimal or other is Decimal:
        _charge_decimals(left, right)
    return left * right


def imul(left: Any, right: Any, /) -> Any:
    if left.__class__ is list and isinstance(right, int):
        charge_items(len(left) * max(right, 0))
        left *= right
        return left
    return mul(left, right) if left.__class__ in SCALAR_TYPES or left.__class__ in SIZED_TYPES else _native_imul(left, right)


def pow_(base: Any, exp: Any, mod: Any = None) -> Any:
    """base ** exp, optionally modulo `mod`."""
    if METER.semantics < POWERS and (isinstance(base, float) or isinstance(exp, float)):
        return format_1.power(base, exp, charge)

    if mod is not None and METER.semantics >= DECIMAL_MODULUS and isinstance(base, int | float | Decimal):
        if not all(isinstance(each, int | Decimal) for each in (base, exp, mod)):
            raise TypeError("pow() with a modulus takes only integers and decimals")
        if isinstance(base, int) and isinstance(exp, int) and isinstance(mod, Decimal):
            charge(exp.bit_length())
            base = Decimal(base)

    if isinstance(base, int) and isinstance(exp, int):
        if mod is not None:
            charge(1 + (abs(exp).bit_length() * bounded(mod).bit_length() >> 5))
            if exp < 0:
                charge_since(LIBRARY_STEPS, 2 * FUNCTION_STEPS)
            return pow(base, exp, mod)
        if exp < 0:
            return power(base, exp) if METER.semantics >= POWERS else format_1.power(float(base), exp, charge)
        size = base.bit_length()
        if size > 1 and (size - 1) * exp > NUMBER_BITS_MAX:
            raise OverflowError(f"integers in a document are limited to {NUMBER_BITS_MAX} bits")
        charge(size * exp >> 6)
        return bounded(base**exp)

    if isinstance(base, int | float) and isinstance(exp, int | float) and mod is None:
        return power(base, exp)

    if isinstance(base, Decimal):
        charge(64)
        _charge_decimals(base, exp)
        if METER.semantics < POWERS and not isinstance(exp, int):
            raise TypeError("a Decimal can only be raised to an integer power")
    if isinstance(exp, Decimal):
        charge_since(LIBRARY_STEPS, 2 * FUNCTION_STEPS)
    if mod is not None and METER.semantics >= FULL_METERING:  # the operands are expanded to integers
        charge_since(
            FULL_METERING, sum(abs(each.adjusted()) for each in (base, exp, mod) if isinstance(each, Decimal)) // ITEMS_PER_STEP
        )

    if isinstance(mod, Decimal) and METER.semantics >= POWERS and not hasattr(base, "__pow__") and not isinstance(exp, Decimal):
        raise TypeError("unsupported operand types for pow()")  # Python 3.13.0 crashes on it
    return base**exp if mod is None or METER.semantics < POWERS else pow(base, exp, mod)


def lshift(left: Any, right: Any, /) -> Any:
    if isinstance(left, int) and isinstance(right, int):
        if left and left.bit_length() + right > NUMBER_BITS_MAX:
            raise OverflowError(f"integers in a document are limited to {NUMBER_BITS_MAX} bits")
        if not left:
            return 0 if right >= 0 else left << right
    return left << right


def _charge_decimals(left: Any, right: Any) -> None:
    """Charge for the length of decimal operands, which may exceed the precision to which results are rounded."""
    if METER.semantics >= PORTABILITY:  # the size of other objects depends on the Python version
        left = left if left.__class__ in _NUMBERS else 0
        right = right if right.__class__ in _NUMBERS else 0
    size = left.__sizeof__() + right.__sizeof__()
    if size > 2 * DECIMAL_BYTES:
        size = size_of(left) + size_of(right)
    charge(1 + (size >> 7))


def _is_uncharged_dict(value: object) -> bool:
    """Return whether this is a dictionary with built-in, unmetered operators. A Counter's operators are metered."""
    return isinstance(value, dict) and not isinstance(value, Counter)


def _set_operator(native: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
    def operate(left: Any, right: Any, /) -> Any:
        if left.__class__ is dict and right.__class__ is dict:
            charge_items(len(left) + len(right))
        elif _is_uncharged_dict(left) and isinstance(right, dict):
            charge_visited(len(left) + len(right))
        return _apply_set_operator(native, left, right)

    return operate


def _in_place(native: Callable[[Any, Any], Any], guarded: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
    def operate(left: Any, right: Any, /) -> Any:
        kind = left.__class__
        if kind in SCALAR_TYPES or kind is str or kind is bytes or kind is tuple or kind in DICT_VIEWS:
            return guarded(left, right)
        if METER.semantics >= PYTHON_LIBRARY and not hasattr(kind, f"__{native.__name__}__"):
            return guarded(left, right)
        charge_copy(right)
        if _is_uncharged_dict(left) and right.__class__ not in SIZED_TYPES:
            if isinstance(right, Mapping):
                charge_visited(len(right))
            elif not hasattr(right, "keys"):
                right = metered(right)
        if METER.semantics >= FULL_METERING and _is_uncharged_dict(left) and not hasattr(right, "keys"):
            right = ((charge_key(key), value) for key, value in right)
        return native(left, right)

    return operate


_union = uniting(operator.or_)
or_ = _set_operator(_union)
and_ = _set_operator(operator.and_)
xor = _set_operator(operator.xor)

OPERATORS: Final[dict[str, Callable[..., Any]]] = {
    "add": add,
    "sub": sub,
    "mul": mul,
    "pow": pow_,
    "lshift": lshift,
    "or": or_,
    "union": _union,
    "and": and_,
    "xor": xor,
    "iadd": iadd,
    "imul": imul,
    "isub": _in_place(operator.isub, sub),
    "ipow": pow_,
    "ilshift": lshift,
    "ior": _in_place(uniting(operator.ior), or_),
    "iand": _in_place(operator.iand, and_),
    "ixor": _in_place(operator.ixor, xor),
    "assignable": assignable,
    "charge_compare": charge_compare,
    "charge_copy": charge_copy,
    "charge_hash": charge_hash,
    "charge_rest": charge_rest,
    "charge_shift": charge_shift,
    "contains": contains,
    "is_same": is_same,
    "sliceable": sliceable,
    "sliced": sliced,
    "spliced": spliced,
    "unpacked": unpacked,
    "unpacked_mapping": unpacked_mapping,
}
