"""The allowlist of attributes that author code may read on Python's own types.

The list contains the public attributes of Python 3.11. Any other attribute of these types raises AttributeError, as it does on
3.11, so a new Python version exposes nothing until it is added to the list.

Only the names in `CHECKED_NAMES` are checked at run time: for those, instrumentation rewrites `value.name` to `owner_of(value,
"name").name`. Other attributes have no overhead.
"""

from __future__ import annotations

import abc
import collections
import collections.abc
import csv
import dataclasses
import decimal
import enum
import functools
import inspect
import io
import sys
import types
import typing
from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from types import SimpleNamespace
from typing import Any, Final
from uuid import UUID, SafeUUID

import msgspec

from cluster.documents.meter import METER
from cluster.documents.portable import iso_8601
from cluster.documents.stored_formats.rules import PORTABILITY

_TEXT: Final = (
    "capitalize center count endswith expandtabs find index isalnum isalpha isascii isdigit islower isspace istitle isupper "
    "join ljust lower lstrip maketrans partition removeprefix removesuffix replace rfind rindex rjust rpartition rsplit "
    "rstrip split splitlines startswith strip swapcase title translate upper zfill"
)
_NUMBER: Final = "as_integer_ratio conjugate imag real"
_MAPPING: Final = "clear copy fromkeys get items keys pop popitem setdefault update values"
_SEQUENCE: Final = "append clear copy count extend index insert pop remove reverse"
_DATE: Final = (
    "ctime day fromisocalendar fromisoformat fromordinal fromtimestamp isocalendar isoformat isoweekday max min month replace "
    "resolution strftime timetuple today toordinal weekday year"
)
_ZONE: Final = "dst tzname utcoffset"
_TIME: Final = f"{_ZONE} fold fromisoformat hour isoformat max microsecond min minute replace resolution second strftime tzinfo"
_UNICODE_ERROR: Final = "encoding end object reason start"

_LISTED: Final[dict[type, str]] = {
    str: f"{_TEXT} casefold encode format format_map isdecimal isidentifier isnumeric isprintable",
    bytes: f"{_TEXT} decode fromhex hex",
    int: f"{_NUMBER} bit_count bit_length denominator from_bytes is_integer numerator to_bytes",
    float: f"{_NUMBER} fromhex hex is_integer",
    decimal.Decimal: (
        f"{_NUMBER} adjusted as_tuple canonical compare compare_signal compare_total compare_total_mag copy_abs copy_negate "
        "copy_sign exp fma from_float is_canonical is_finite is_infinite is_nan is_normal is_qnan is_signed is_snan "
        "is_subnormal is_zero ln log10 logb logical_and logical_invert logical_or logical_xor max max_mag min min_mag "
        "next_minus next_plus next_toward normalize number_class quantize radix remainder_near rotate same_quantum scaleb "
        "shift sqrt to_eng_string to_integral to_integral_exact to_integral_value"
    ),
    decimal.DecimalTuple: "digits exponent sign",
    # Containers
    list: f"{_SEQUENCE} sort",
    tuple: "count index",
    range: "count index start step stop",
    dict: _MAPPING,
    type({}.keys()): "isdisjoint mapping",
    type({}.items()): "isdisjoint mapping",
    type({}.values()): "mapping",
    types.MappingProxyType: "copy get items keys values",
    collections.Counter: f"{_MAPPING} elements most_common subtract total",
    collections.OrderedDict: f"{_MAPPING} move_to_end",
    collections.defaultdict: f"{_MAPPING} default_factory",
    collections.deque: f"{_SEQUENCE} appendleft extendleft maxlen popleft rotate",
    collections.abc.MutableMapping: _MAPPING,
    collections.abc.MutableSequence: _SEQUENCE,
    collections.abc.MutableSet: "add clear discard isdisjoint pop remove",
    # Dates and times
    date: _DATE,
    time: _TIME,
    datetime: (
        f"{_DATE} {_TIME} astimezone combine date now strptime time timestamp timetz utcfromtimestamp utcnow utctimetuple"
    ),
    timedelta: "days max microseconds min resolution seconds total_seconds",
    tzinfo: f"{_ZONE} fromutc",
    timezone: f"{_ZONE} fromutc max min utc",
    type(date.min.isocalendar()): "week weekday year",
    type(date.min.timetuple()): (
        "n_fields n_sequence_fields n_unnamed_fields tm_gmtoff tm_hour tm_isdst tm_mday tm_min tm_mon tm_sec tm_wday tm_yday "
        "tm_year tm_zone"
    ),
    # Exceptions
    BaseException: "add_note args with_traceback",
    AttributeError: "name obj",
    NameError: "name",
    OSError: "characters_written errno filename filename2 strerror",
    StopIteration: "value",
    UnicodeDecodeError: _UNICODE_ERROR,
    UnicodeEncodeError: _UNICODE_ERROR,
    # Other members of the allowed modules
    UUID: (
        "bytes bytes_le clock_seq clock_seq_hi_variant clock_seq_low fields hex int is_safe node time time_hi_version "
        "time_low time_mid urn variant version"
    ),
    io.StringIO: (
        "close closed detach encoding errors fileno flush getvalue isatty line_buffering newlines read readable readline "
        "readlines seek seekable tell truncate writable write writelines"
    ),
    csv.DictReader: "fieldnames",
    enum.Enum: "name value",
    dataclasses.Field: "compare default default_factory hash init kw_only metadata name repr type",
    functools.partial: "args func keywords",
    type(functools.cmp_to_key(max)): "obj",
    property: "deleter fdel fget fset getter setter",
    abc.ABCMeta: "register",
    # Types that expose no attributes to authors, listed so that new versions add none
    **dict.fromkeys((enum.EnumType, enum.IntFlag, enum.StrEnum, SafeUUID, msgspec.Struct, typing.TypeVar), ""),
    **dict.fromkeys((types.FunctionType, types.GenericAlias, types.UnionType, enumerate, zip, reversed), ""),
}
"""The allowed attributes of each class, including those that it inherits from an unlisted class."""

_WITHDRAWN: Final = frozenset({"mro", "copy_with", "safe", "unknown", "unsafe"})
"""Attributes of Python 3.11 whose results differ between versions. They are available only before bundle format 4."""


def _find_unlisted() -> dict[type, frozenset[str]]:
    """Return, for each class, the public attributes that it defines on this interpreter but that are not allowed."""
    allowed: dict[type, set[str]] = {}
    for listed, names in _LISTED.items():
        for kind in listed.__mro__:
            allowed.setdefault(kind, set()).update(_LISTED.get(kind, names).split())
    return {kind: frozenset(name for name in vars(kind) if name[0] != "_") - names for kind, names in allowed.items()}


_UNLISTED: Final = _find_unlisted()
UNLISTED_NAMES: Final = _WITHDRAWN.union(*_UNLISTED.values())

_PARSERS: Final[dict[type, Callable[[str], Any]]] = {
    date: iso_8601.date_from,
    time: iso_8601.time_from,
    datetime: iso_8601.datetime_from,
}
CHECKED_NAMES: Final = UNLISTED_NAMES | {"fromisoformat"} | ({"time"} if sys.version_info >= (3, 14) else set())
"""The names for which `owner_of` may raise or return a substitute."""


def is_listed(value: Any, name: str) -> bool:
    """Return whether author code may read this attribute. Attributes of the author's and Moot's classes are always allowed."""
    if name in _WITHDRAWN and METER.semantics < PORTABILITY:
        return True
    if name in getattr(value, "__dict__", ()) and not isinstance(value, type):
        return True
    kind = value.__class__
    if kind.__module__ == "typing" or issubclass(type(value), types.GenericAlias):
        if name == "copy_with":
            return False
        value = getattr(value, "__origin__", value)  # `list[int]` has the attributes of `list`
    classes = (value.__mro__ if isinstance(value, type) else ()) + inspect.getmro(type(value))
    owner = next((each for each in classes if name in vars(each)), None)
    return owner not in _UNLISTED or name not in _UNLISTED[owner]


def owner_of(value: Any, name: str) -> Any:
    """Return the object from which author code reads `value.name`: the value itself, or a proxy with Moot's implementation.

    Raises AttributeError for an attribute that is not on the allowlist.
    """
    if name in UNLISTED_NAMES and not is_listed(value, name):
        raise AttributeError(f"{name} is not available to documents", name=name, obj=value)
    if name == "fromisoformat" and (parser := _PARSERS.get(value if value.__class__ is type else value.__class__)):
        return SimpleNamespace(fromisoformat=parser)
    if name == "time" and value.__class__ is UUID:  # Python 3.14 decodes versions 6 and 7 differently
        return SimpleNamespace(time=(value.time_hi_version & 0x0FFF) << 48 | value.time_mid << 32 | value.time_low)
    return value


class _Listed(type):
    """The metaclass of the `match` patterns in `PATTERNS`, whose instance check tests the attribute allowlist."""

    def __instancecheck__(cls, value: object) -> bool:
        return is_listed(value, cls.__name__)


PATTERNS: Final = {name: _Listed(name, (str,), {"__slots__": ()}) for name in UNLISTED_NAMES}
"""For each attribute, a class whose pattern matches the values on which that attribute is allowed.

As a subclass of `str`, it passes the whole subject to its one subpattern, so it can wrap `case Point(name=...)`.
"""
