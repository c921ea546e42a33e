"""Metered versions of built-in methods whose cost depends on their input, or whose results differ between Python versions.

Instrumentation rewrites `value.join` to `guarded_method(value, "join")`. For a built-in type, this returns a guard: a function
of this module that charges before it does the work. For any other type it returns the attribute itself, so `super()` and an
author's own methods with the same name work as usual.

Invariant: results match Python's, except that characters are always classified by Unicode 14, as in Python 3.11.
"""

from __future__ import annotations

import functools
import typing
from abc import ABCMeta
from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping, Set
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from types import FunctionType, GenericAlias, MethodType, ModuleType
from typing import Any, Final

from cluster.documents.api.document import Document
from cluster.documents.meter import (
    ITEMS_PER_STEP,
    METER,
    VISITED_PER_STEP,
    charge,
    charge_items,
    charge_since,
    check_loading,
    enter_call,
    leave_call,
    with_allowance,
)
from cluster.documents.portable import PORTABLE_SINCE
from cluster.documents.portable.attributes import CHECKED_NAMES, owner_of
from cluster.documents.portable.searches import search
from cluster.documents.portable.sorting import sort
from cluster.documents.portable.unicode_versions import as_in_unicode_14
from cluster.documents.sandbox import date_formats, datetimes, formatting, text_encodings
from cluster.documents.sandbox.author_types import GUARDS_BY_TYPE, PREFIX, TYPES_BY_GUARD, ChargingAlias, name_of
from cluster.documents.sandbox.constants import check_mutable, mutator
from cluster.documents.sandbox.costs import (
    COMPARED_PER_STEP,
    FREE_TYPES,
    FUNCTION_STEPS,
    SCALAR_TYPES,
    TIME_STEPS,
    charge_hash,
    charge_traversal,
    is_small,
)
from cluster.documents.sandbox.exception_messages import arguments_of
from cluster.documents.sandbox.iteration import charge_copy, list_of
from cluster.documents.sandbox.operators import bounded, contains
from cluster.documents.sandbox.rewrite.instrument import AMBIENT_METHODS, IMPORTING_METHODS, METHODS_SINCE_4, MUTATORS
from cluster.documents.state import Dict, OrderedSet, Record, Table, Text
from cluster.documents.state.iterables import metered
from cluster.documents.state.node import Node
from cluster.documents.stored_formats import date_replace, format_1
from cluster.documents.stored_formats.rules import (
    FULL_METERING,
    PORTABILITY,
    PYTHON_LIBRARY,
    REPRICED_CALLS,
    STEP_ALLOWANCE,
    TEXT_ENCODINGS,
    UNBOUND_MUTATORS,
    UNICODE_14,
)
from cluster.documents.stored_formats.unicode_3_2 import as_in_unicode_3_2
from cluster.documents.truth import tested, truth

_Guard = Callable[..., Any]


def guarded_method(value: Any, name: str) -> Any:
    """Return `value.name`, as a metered method if its cost depends on the input."""
    kind = value.__class__
    guards = _GUARDS.get(kind)
    if guards is not None and (guard := guards.get(name)) is not None:
        return MethodType(guard, value)

    if kind in _KEYED_TYPES and name in _LOOKUP_METHODS and METER.semantics >= FULL_METERING:
        return _of_keyed(getattr(value, name), name, 0)
    if isinstance(value, _DECLARED) and name != "__name__" and not callable(value):  # for example, a field named `count`
        found = getattr(value, name)
        return (
            _hashing(found) if found.__class__ is MethodType and name in _HASHING_METHODS and isinstance(value, Node) else found
        )

    if (name in _NAMES_SINCE_4 or type(value) in _TYPES_SINCE_4) and METER.semantics >= FULL_METERING:
        found = _guarded_since_4(value, name)
        if found is not None:
            return found if kind is type and value in _CLASS_METHODS else _formerly_free(found)
    if guards is not None:
        if name == "fromhex" and kind is bytes and METER.semantics >= PORTABLE_SINCE:
            return _uncharged_fromhex
        return getattr(value, name)

    if name in _LOOKUP_METHODS and (value is Table or value is OrderedSet) and METER.semantics >= FULL_METERING:
        return _of_keyed(getattr(value, name), name, 1)
    if kind is range and name == "index" and METER.semantics >= PORTABLE_SINCE:
        return MethodType(search, value.index)
    if name == "__name__":
        return name_of(value)
    if name in AMBIENT_METHODS:
        if kind in _DATES or (kind is type and issubclass(value, _DATES)):
            return _of_moment(value, name)
        if kind is not ModuleType and not callable(value):  # such as `ctx.now`, to which no guard below applies
            return getattr(value, name)
    if name in IMPORTING_METHODS and kind in _DATES and METER.semantics >= PYTHON_LIBRARY:
        return lambda: getattr(value, name)()

    if kind is type:
        return _of_type(value, name)
    if isinstance(value, type) and _inherits_guard(value, name):
        return _formerly_free(_of_type(value, name))
    if kind is ModuleType:
        found = getattr(value, name)
        return GUARDS_BY_TYPE.get(found, found) if isinstance(found, type) else found
    if isinstance(value, Node) and name in _HASHING_METHODS:
        found = getattr(value, name)
        return _hashing(found) if isinstance(found, MethodType) else found
    if isinstance(value, BaseException):
        return arguments_of(value) if name == "args" else getattr(value, name)

    if isinstance(value, _WITH_GUARDS):
        for base in kind.__mro__:
            guard = _GUARDS.get(base, {}).get(name)
            if guard is not None and name not in kind.__dict__:
                return MethodType(guard, value)
    elif name == "_replace" and isinstance(value, tuple):
        return MethodType(_replace_fields, value)
    elif callable(value) and value in TYPES_BY_GUARD:
        return _of_type(TYPES_BY_GUARD[value], name)
    return getattr(value, name)


def _formerly_free(found: Any) -> Any:
    """Return an attribute that is metered only since bundle format 4. If it is a guard, it charges the allowance first."""
    if METER.semantics < STEP_ALLOWANCE or not isinstance(found, FunctionType | MethodType | functools.partial):
        return found
    return functools.partial(with_allowance, found)


def _hashing(method: _Guard) -> _Guard:
    """Wrap a method of a state container so that it charges for hashing its first argument."""
    return lambda *items, **named: method(*map(charge_hash, items[:1]), *items[1:], **named)


def keyed_method(value: Any, name: str) -> Any:
    """Return `value.name` for a call such as `value.get(a, b)`, whose first argument is charged at the call site.

    If the value is a class, as in `Mapping.get(scores, key)`, the key is the second argument. Among classes without a
    metaclass, only Table does not charge for that key itself.
    """
    if type(value) in _ALIAS_TYPES or value is Table or (isinstance(value, type) and type(value) is not type):
        return guarded_method(value, name)
    return getattr(value, name)


def _of_keyed(method: _Guard, name: str, index: int) -> _Guard:
    """Wrap a method of a Table, Dict or OrderedSet so that it charges for hashing each large key that it looks up.

    place: the position of the key among the arguments.
    """

    def hashing(*items: Any, **named: Any) -> Any:
        if items and index == 0 and name not in _QUERIES:  # every bundle format charges for this key, however small
            return method(charge_hash(items[0]), *items[1:], **named)
        is_named = name in _QUERIES or len(items) <= index
        keys = named.values() if is_named else (items[index],)
        for key in keys:
            if key.__class__ not in SCALAR_TYPES and not is_small(key):
                with_allowance(charge_hash, key)
        return method(*items, **named)

    return hashing


def _guarded_since_4(value: Any, name: str) -> Any:
    """Return `value.name` for a method that is metered only since bundle format 4, or None for any other method."""
    if name in _CLASS_METHOD_NAMES and (found := _of_class(value, name)) is not None:
        return found
    if name == "isdisjoint" and isinstance(value, Set) and formatting.own_method(value, name) is None:
        return MethodType(_isdisjoint, value)
    if name in ("index", "count") and value.__class__ is range:
        return MethodType(_searched_range, getattr(value, name))
    if name in ("index", "count") and value is range:
        return lambda numbers, item, /: _searched_range(getattr(range, name).__get__(numbers), item)
    if name == "move_to_end" and isinstance(value, OrderedDict):
        return lambda key, last=True: value.move_to_end(charge_hash(key), last)

    if (
        name == "move_to_end"
        and METER.semantics >= STEP_ALLOWANCE
        and isinstance(value, type)
        and issubclass(value, OrderedDict)
    ):
        return lambda items, /, key, last=True: value.move_to_end(items, with_allowance(charge_hash, key), last)

    if name == "_make" and issubclass(value if isinstance(value, type) else value.__class__, tuple):
        make = value._make
        return lambda iterable: make(list_of(iterable))
    if name == "_replace" and (value is Text or isinstance(value, Text)):
        raise AttributeError(name)  # an internal method that bypasses the journal

    if name == "register" and isinstance(value, ABCMeta) and isinstance(value.register, MethodType):
        check_loading("register")
    if type(value) in _ALIAS_TYPES and name != "__name__":
        return guarded_method(value.__origin__, name)
    if type(value) is ABCMeta and getattr(getattr(value, name, None), "__module__", "") == "collections.abc":
        return functools.partial(_call_mixin, getattr(value, name), name)
    return None


def _of_class(value: Any, name: str) -> Any:
    """Return the guard of a class method like `dict.fromkeys` on an instance or subclass, or None if it is not built in."""
    kind = value if isinstance(value, type) else value.__class__
    base = next((each for each in kind.__mro__ if name in vars(each)), object)
    guard = _CLASS_METHODS.get(base, {}).get(name)
    if guard is None or base is not int or kind is int:
        return guard
    return lambda *arguments, **named: kind(guard(*arguments, **named))


def _call_mixin(mixin: _Guard, name: str, receiver: Any, /, *arguments: Any, **named: Any) -> Any:
    """Call a mixin method such as `Sequence.index(receiver, ...)`. A mixin is metered only through the author's methods."""
    if type(receiver).__module__.startswith(PREFIX):
        return mixin(receiver, *arguments, **named)
    return guarded_method(receiver, name)(*arguments, **named)


def _isdisjoint(value: Set[Any], other: Iterable[Any]) -> bool:
    if isinstance(other, Set) and len(other) > len(value):
        value, other = other, value
    free = FREE_TYPES if hasattr(value.__class__, "__contains__") else ()  # the types for which `contains` charges nothing
    return not any(True for item in metered(other) if (item in value if item.__class__ in free else contains(item, value)))


def _searched_range(find: Any, item: Any, /) -> Any:
    charge(0 if item.__class__ is int else len(find.__self__))
    return search(find, item)


def attribute_of(value: Any, name: str) -> Any:
    """Return `value.name` for a name that is computed at run time, and that instrumentation therefore has not seen."""
    if name in CHECKED_NAMES and METER.semantics >= PORTABLE_SINCE:
        value = owner_of(TYPES_BY_GUARD.get(value, value) if value.__class__ is FunctionType else value, name)
    found = guarded_method(value, name)
    return mutator(found) if name in MUTATORS and METER.semantics >= UNBOUND_MUTATORS else found


def _inherits_guard(kind: type, name: str) -> bool:
    """Return whether a class with a metaclass, such as a StrEnum, inherits this method from a built-in type."""
    owner = next((base for base in kind.__mro__ if name in vars(base) or base in _GUARDS), object)
    return METER.semantics >= FULL_METERING and name in _GUARDS.get(owner, ())


_HASHING_METHODS: Final = frozenset({"get", "setdefault", "pop", "add", "discard", "remove", "index", "count"})
_QUERIES: Final = frozenset({"where", "find", "count", "order_by"})
_LOOKUP_METHODS: Final = _HASHING_METHODS | _QUERIES
_KEYED_TYPES: Final = frozenset({Table, Dict, OrderedSet})
_CLASS_METHOD_NAMES: Final = frozenset({"fromkeys", "from_bytes", "fromhex", "maketrans"})
_NAMES_SINCE_4: Final = METHODS_SINCE_4 | _CLASS_METHOD_NAMES | {"index", "count", "_replace"}
_ALIAS_TYPES: Final = frozenset({GenericAlias, ChargingAlias, type(typing.List), type(typing.List[int]), type(typing.Tuple)})  # noqa: UP006
_TYPES_SINCE_4: Final = _ALIAS_TYPES | {ABCMeta}
_DECLARED: Final = (Record, Document)
_WITH_GUARDS: Final = (str, bytes, list, dict, int)
_DATES: Final = (datetime, date, time)
_OF_MOMENTS: Final[dict[str, _Guard]] = {
    "astimezone": datetimes.astimezone,
    "ctime": datetimes.ctime,
    "strftime": datetimes.strftime,
    "timestamp": datetimes.timestamp,
}
_OF_DATETIME: Final[dict[str, _Guard]] = {"fromtimestamp": datetimes.fromtimestamp, "strptime": date_formats.strptime}


def _of_moment(value: Any, name: str) -> Any:
    """Return a deterministic version of a date or time method that could depend on the clock or the host."""
    if METER.semantics >= PYTHON_LIBRARY:
        if name in _OF_MOMENTS and hasattr(value, name):
            return _OF_MOMENTS[name] if isinstance(value, type) else MethodType(_OF_MOMENTS[name], value)
        if value is datetime and name in _OF_DATETIME:
            return _OF_DATETIME[name]
    raise AttributeError(f"{name} depends on the machine; use ctx.now and timedelta")


def _of_type(kind: type, name: str) -> Any:
    """Return an unbound method such as `str.join`."""
    if kind is date and name == "replace":
        return _replace_in_date if METER.semantics >= PORTABILITY else date_replace.UNBOUND_REPLACE
    if name in _CLASS_METHODS.get(kind, ()):
        return _CLASS_METHODS[kind][name]
    for base in kind.__mro__:
        guard = _GUARDS.get(base, {}).get(name)
        if guard is not None:
            return guard
    return getattr(kind, name)


def _replace_in_date(value: date, /, *parts: Any, **named: Any) -> date:
    """The unbound `date.replace`. Python 3.11's own version reads uninitialized memory when it is given a datetime."""
    if not isinstance(value, date):
        raise TypeError("date.replace() must be called on a date")
    return value.replace(*parts, **named)


def _linear(name: str, kinds: tuple[type, ...] = (str, bytes), share: int = ITEMS_PER_STEP) -> _Guard:
    """Return a guard for a method that scans its receiver once and returns a result that is no larger."""
    strips = name.endswith("strip")

    def guarded(value: Any, /, *arguments: Any) -> Any:
        charge(1 + len(value) // share)
        if name == "reverse":
            check_mutable(value)
        if strips and arguments and isinstance(arguments[0], kinds):  # each character is looked up
            charge_since(FULL_METERING, len(arguments[0]) // COMPARED_PER_STEP * (1 + len(value) // COMPARED_PER_STEP))  # type: ignore[arg-type]
        return getattr(kinds[0] if isinstance(value, kinds[0]) else kinds[1], name)(value, *arguments)

    return guarded


def _join(value: Any, items: Iterable[Any], /) -> Any:
    parts = list_of(items)
    size = len(value) * len(parts)
    for part in parts:
        size += len(part) if isinstance(part, str | bytes) else 0
    charge(len(parts) // 2)
    charge_items(size)
    return value.join(parts)


def _replace(value: Any, old: Any, new: Any, /, count: int = -1) -> Any:
    charge_items(len(value))
    found = value.count(old) if count < 0 else min(count, value.count(old))
    charge_items(len(value) + found * len(new))
    return value.replace(old, new, count)


def _translate(value: Any, table: Any, /, **named: Any) -> Any:
    charge(1 + len(value) // COMPARED_PER_STEP)
    if isinstance(value, str):
        table = _entries(table, dict.fromkeys(value))
        longest = max((len(each) for each in table.values() if isinstance(each, str)), default=1)
        charge_items(len(value) * longest)
    return value.translate(table, **named)


def _entries(table: Any, letters: Iterable[str]) -> dict[int, Any]:
    """Return a translation table's entries for these characters. The table may be any subscriptable, even the author's."""
    found = {}
    enter_call()
    for letter in letters:
        charge(1)
        with suppress(LookupError):
            found[ord(letter)] = table[ord(letter)]
    leave_call()
    return found


def _maketrans(native: Callable[..., Any]) -> _Guard:
    def guarded(*given: Any) -> Any:
        entries = sum(len(each) for each in given)
        charge(1 + entries // COMPARED_PER_STEP)
        charge_since(REPRICED_CALLS, entries // VISITED_PER_STEP)
        given = tuple(each._items.copy() if isinstance(each, Dict) and each._type.flat else each for each in given)
        plain = (each if each.__class__ is dict or not isinstance(each, dict | Dict) else dict(each.items()) for each in given)
        return native(*plain)

    return guarded


def _padded(name: str) -> _Guard:
    def guarded(value: Any, width: int, /, *fill: Any) -> Any:
        charge_items(len(value) + max(width, 0))
        return getattr(value, name)(width, *fill)

    return guarded


def _expandtabs(value: Any, /, tabsize: int = 8) -> Any:
    tabs = value.count("\t" if isinstance(value, str) else b"\t")
    charge_items(len(value) + tabs * max(tabsize, 0))
    return value.expandtabs(tabsize)


def _encode(value: str, /, encoding: str = "utf-8", errors: str = "strict") -> bytes:
    if METER.semantics < TEXT_ENCODINGS:
        return format_1.transcode(value, "encode", encoding, errors, charge_items)  # type: ignore[no-any-return]
    return text_encodings.encode(value, encoding, errors)


def _decode(value: bytes, /, encoding: str = "utf-8", errors: str = "strict") -> str:
    if METER.semantics < TEXT_ENCODINGS:
        return format_1.transcode(value, "decode", encoding, errors, charge_items)  # type: ignore[no-any-return]
    return text_encodings.decode(value, encoding, errors)


def _cased(name: str) -> _Guard:
    native_bytes = getattr(bytes, name, None)

    def guarded(value: Any, /) -> Any:
        charge_items(len(value))
        if isinstance(value, bytes):
            return native_bytes(value) if native_bytes is not None else getattr(value, name)()
        if value.isascii():
            return getattr(value, name)()
        known, restored = in_known_letters(value, name)
        changed = getattr(known, name)()
        return changed if isinstance(changed, bool) else restored(changed)

    return guarded


def in_known_letters(text: str, method: str = "") -> tuple[str, Callable[[str], str]]:
    """Mask the characters that Pythons treat differently. Returns the masked text and a function that restores them in order.

    method: the method of `str` that will receive the text, if any.
    """
    if text.isascii():
        return text, str
    charge(len(text))
    return as_in_unicode_14(text) if METER.semantics >= UNICODE_14 else as_in_unicode_3_2(text, method, METER.semantics)


def _to_bytes(value: int, /, length: int = 1, byteorder: Any = "big", *, signed: bool = False) -> bytes:
    charge_items(max(length, 0))
    packed = value.to_bytes(length, byteorder, signed=tested(signed))
    if value and not packed and METER.semantics >= PORTABILITY:  # some Python versions fit -1 into zero bytes
        raise OverflowError("int too big to convert")
    return packed


def _from_bytes(bytes: Any, byteorder: Any = "big", *, signed: bool = False) -> int:
    if len(charge_copy(bytes)) > 256:
        raise OverflowError("integers in a document are limited to 2048 bits")
    return bounded(int.from_bytes(bytes, byteorder, signed=tested(signed)))


def _is_integer(value: Any, /) -> bool:
    return METER.semantics >= PYTHON_LIBRARY or value.is_integer()  # int has this method only since Python 3.12


def _replace_fields(value: Any, /, **changes: Any) -> Any:
    try:
        return value._replace(**changes)
    except ValueError as error:  # raised for an unknown field before Python 3.13
        raise TypeError(*error.args) from error


def _fromhex(value: str, /) -> bytes:
    charge_items(len(value))
    return _uncharged_fromhex(value)


def _uncharged_fromhex(value: str, /) -> bytes:
    if not isinstance(value, str):  # Python 3.14 accepts bytes
        raise TypeError(f"fromhex() argument must be str, not {name_of(type(value))}")
    return bytes.fromhex(value)


def _hex(value: bytes, /, sep: str | bytes | None = None, bytes_per_sep: int = 1) -> str:
    charge(1 + len(value) // ITEMS_PER_STEP)
    return value.hex() if sep is None else value.hex(sep, bytes_per_sep)


def _fma(value: Decimal, /, other: Any, third: Any) -> Decimal:
    charge(FUNCTION_STEPS)
    return value.fma(other, third)


def _decimal(name: str) -> _Guard:
    def guarded(value: Decimal, /, *arguments: Any) -> Any:
        charge(FUNCTION_STEPS)
        return getattr(value, name)(*arguments)

    return guarded


# Lists and dictionaries


def _extend(value: list[Any], items: Iterable[Any], /) -> None:
    value.extend(list_of(items))


def _insert(value: list[Any], place: int, item: Any, /) -> None:
    charge(len(value) // COMPARED_PER_STEP)
    value.insert(place, item)


def _pop(value: Any, /, *arguments: Any) -> Any:
    if isinstance(value, list):
        charge(len(value) // COMPARED_PER_STEP)
    elif arguments:
        charge_hash(arguments[0])
    return value.pop(*arguments)


def _searched(name: str) -> _Guard:
    def guarded(value: Any, item: Any, /, *bounds: Any) -> Any:
        if isinstance(value, str | bytes):
            charge(1 + len(value) // ITEMS_PER_STEP)
        else:
            contains(item, ()) if value else None
            charge(len(value) // 2 * (1 + charge_traversal([item])))
        return search(getattr(value, name), item, *bounds)

    return guarded


def sort_in_place(items: list[Any], by: Any = None, reverse: bool = False) -> None:
    """Sort a list in place, charging for the worst-case number of comparisons."""
    count = len(items)
    keys = items
    if by is not None:
        enter_call()
        keys = []
        for item in items:
            charge(1)
            keys.append(by(item))
        leave_call()

    widest = 0
    free = FREE_TYPES if METER.zoned else SCALAR_TYPES
    for one in keys:
        if one.__class__ not in free:
            # The discount below assumes native comparisons, so times must make up for it.
            widest = max(widest, 1 + charge_traversal((one,), 4 * TIME_STEPS))
    charge(count * count.bit_length() // 16 * (1 + widest))

    if by is None:
        sort(items, None, reverse)
        return
    indexes = list(range(count))
    sort(indexes, keys.__getitem__, reverse)
    items[:] = [items[index] for index in indexes]


def _sort(value: list[Any], /, *, key: Any = None, reverse: bool = False) -> None:
    work = list(charge_copy(value))
    sort_in_place(work, key, reverse)
    value[:] = work


def _update(value: dict[Any, Any], other: Any = (), /, **named: Any) -> None:
    if isinstance(other, dict):
        charge_items(len(other) * 2)
        value.update(other)
    elif isinstance(other, Mapping):
        value.update({item: other[item] for item in list_of(other)})
    elif METER.semantics >= PYTHON_LIBRARY and hasattr(other, "keys"):
        value.update({charge_hash(item): other[item] for item in list_of(other.keys())})
    else:
        for left, right in list_of(other):
            value[charge_hash(left)] = right
    value.update(named)


def _keyed(name: str) -> _Guard:
    def guarded(value: Any, item: Any, /, *default: Any) -> Any:
        return getattr(value, name)(charge_hash(item), *default)

    return guarded


def _fromkeys(keys: Iterable[Any], value: Any = None, /) -> dict[Any, Any]:
    return {charge_hash(item): value for item in list_of(keys)}


def _split(name: str) -> _Guard:
    def guarded(value: Any, /, *arguments: Any, **named: Any) -> Any:
        charge(1 + len(value) // 2)
        return getattr(value, name)(*arguments, **named)

    return guarded


def _splitlines(value: Any, /, *arguments: Any, **named: Any) -> Any:
    charge(1 + len(value) // 2)
    if METER.semantics >= PORTABILITY:  # Python 3.11 accepts only an integer for `keepends`
        return value.splitlines(*map(truth, arguments), **{name: truth(flag) for name, flag in named.items()})
    return value.splitlines(*arguments, **named)


_TEXT_AND_BYTES: Final[dict[str, _Guard]] = {
    "splitlines": _splitlines,
    "join": _join,
    "replace": _replace,
    "expandtabs": _expandtabs,
    "translate": _translate,
    **{name: _padded(name) for name in ("ljust", "rjust", "center", "zfill")},
    **{name: _split(name) for name in ("split", "rsplit")},
    **{
        name: _linear(name) for name in ("partition", "rpartition", "strip", "lstrip", "rstrip", "removeprefix", "removesuffix")
    },
    **{name: _linear(name) for name in ("startswith", "endswith", "isascii")},
    **{name: _searched(name) for name in ("find", "rfind", "index", "rindex", "count")},
    **{name: _cased(name) for name in ("upper", "lower", "title", "capitalize", "swapcase", "isalpha", "isdigit", "isalnum")},
    **{name: _cased(name) for name in ("isupper", "islower", "istitle", "isspace")},
}
_GUARDS: Final[dict[type, dict[str, _Guard]]] = {
    str: _TEXT_AND_BYTES
    | {"format": formatting.format_template, "encode": _encode}
    | {name: _cased(name) for name in ("casefold", "isdecimal", "isnumeric", "isprintable", "isidentifier")},
    bytes: _TEXT_AND_BYTES | {"decode": _decode, "hex": _hex},
    int: {"to_bytes": _to_bytes, "is_integer": _is_integer},
    Decimal: {name: _decimal(name) for name in ("exp", "ln", "log10", "sqrt")} | {"fma": _fma},
    list: {
        "extend": _extend,
        "insert": _insert,
        "pop": _pop,
        "sort": _sort,
        "reverse": _linear("reverse", (list, list), COMPARED_PER_STEP),
        "copy": _linear("copy", (list, list)),
        **{name: _searched(name) for name in ("remove", "index", "count")},
    },
    tuple: {name: _searched(name) for name in ("index", "count")},
    dict: {
        "update": _update,
        "copy": _linear("copy", (dict, dict), 4),
        "pop": _pop,
        **{name: _keyed(name) for name in ("get", "setdefault")},
    },
}
_CLASS_METHODS: Final[dict[type, dict[str, _Guard]]] = {
    dict: {"fromkeys": _fromkeys},
    int: {"from_bytes": _from_bytes},
    bytes: {"fromhex": _fromhex, "maketrans": _maketrans(bytes.maketrans)},
    str: {"maketrans": _maketrans(str.maketrans)},
}
METHOD_TABLES: Final = (*_GUARDS.values(), *_CLASS_METHODS.values())
"""The guards of each built-in type, by method name."""
for _methods in METHOD_TABLES:
    for _method_name, _guard in _methods.items():
        _guard.__name__ = _guard.__qualname__ = _method_name  # authors can read it: `str.upper.__name__`
