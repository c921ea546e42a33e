"""Normalizes the alternative JSON encodings that clients use into Moot's canonical ones.

`StateType.from_json` accepts one encoding of each value. It runs on every replica, so neither the input that it accepts nor its
error messages can ever change. Other programs encode the same values differently: JavaScript writes 1e16 as an integer, Python
writes times with microseconds, and browsers write base64 without padding. The leader converts these before it logs a message.

    2026-01-31 12:00:00.123456+0100    2026-01-31T11:00:00.123Z     truncated to milliseconds
    -_8                                +/8=
    Text/Plain;charset="utf-8"         text/plain; charset=utf-8    the media type of a blob
    [1, 2], for an Enum                "SMALL"                      the member with that value, if stored by name
    5.0, for an int                    5
    12.5, for a Decimal                "12.5"                       at most 15 digits, which no program rounds

From bundle format 5 on, replicas convert HTTP bodies in the same way (`Request.json`). A change to what `read` returns or
accepts therefore needs a new format. Its error messages are not replicated.

Invariant: an ambiguous value is never converted. The error states what is missing.
"""

from __future__ import annotations

import math
import sys
import uuid
from datetime import date, timedelta
from decimal import Decimal
from typing import Any, Final

from cluster.documents.canonical_json import encode
from cluster.documents.meter import paced
from cluster.documents.state.types import MembersType, OptionalType, StateType, prefix_error
from cluster.documents.state.values.blob import UPLOAD_MEMBERS, BlobType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.lists import ListType
from cluster.documents.state.values.media_types import normalize_media_type
from cluster.documents.state.values.scalars import JSON_INT_MAX, SCALARS, DecimalType, EnumType, FloatType, IntType, ScalarType
from cluster.documents.state.values.sets import OrderedSetType
from cluster.documents.state.values.tally import TallyType
from cluster.documents.state.values.tuples import FixedTupleType, TupleType
from cluster.errors import InvalidName

FLOAT_DIGITS: Final = sys.float_info.dig
"""The number of decimal digits that a float always preserves."""
_ENUM_VALUE_TYPES: Final = frozenset((type(None), bool, int, float, str, bytes, Decimal, date, timedelta, uuid.UUID))
_ENUM_VALUE_SIZE_MAX: Final = 256


def readable(kind: StateType | None, value: Any) -> Any:
    """Return a client's JSON in a form that `from_json` accepts, unchanged if possible. Raises the errors of `coerce_json`."""
    if kind is not None:
        try:
            kind.from_json(value)
        except (TypeError, ValueError, InvalidName):
            pass
        else:
            return value
    return coerce_json(kind, value)


def read(kind: StateType, value: Any) -> Any:
    """Decode a client's JSON in any supported encoding. Raises TypeError, ValueError or InvalidName."""
    try:
        return kind.from_json(value)
    except (TypeError, ValueError, InvalidName):
        return kind.from_json(coerce_json(kind, value))


def coerce_json(kind: StateType | None, value: Any) -> Any:
    """Convert decoded JSON to the canonical encoding of its type. A value that does not match its type is left unchanged.

    kind: the declared type, or None for an undeclared value.

    Raises TypeError or ValueError for values that no type can store: invalid Unicode and non-finite numbers.
    """
    if isinstance(kind, OptionalType):
        kind = None if value is None else kind.inner
    if isinstance(kind, EnumType) and kind.by_name and not (isinstance(value, str) and value in kind.members):
        return _names_by_value(kind).get(encode(coerce_json(None, value))) or value
    if isinstance(kind, FloatType) and isinstance(value, int) and JSON_INT_MAX < abs(value) <= sys.float_info.max:
        return float(value)

    if isinstance(value, dict):
        key = kind.key if isinstance(kind, DictType) else None
        members = {_key(key, name): _member(kind, name, each) for name, each in paced(value.items())}
        if len(members) != len(value):
            raise ValueError("the dictionary has a duplicate key")
        if isinstance(kind, BlobType) and members.keys() == set(UPLOAD_MEMBERS):
            return {name: members[name] for name in UPLOAD_MEMBERS}
        return members

    if isinstance(value, list):
        return [_inside(f"[{index}]", item_type(kind, index), each) for index, each in enumerate(paced(value))]
    if isinstance(value, str):
        return _string(kind, value)
    return _number(kind, value) if isinstance(value, float) else value


def item_type(kind: StateType | None, index: int) -> StateType | None:
    """Return the type of an array element, or None if it is undeclared."""
    if isinstance(kind, FixedTupleType):
        return kind.items[index] if index < len(kind.items) else None
    return kind.item if isinstance(kind, ListType | TupleType | OrderedSetType) else None


def _key(kind: StateType | None, name: str) -> Any:
    if isinstance(kind, EnumType) and kind.by_name and name not in kind.members:
        return _names_by_value(kind).get(_string(kind, name).encode()) or coerce_json(kind, name)
    return _string(kind, name)


def _names_by_value(kind: EnumType) -> dict[bytes, str | int | None]:
    """Map the JSON of each member's value to the member's name, or to None if several members share it."""
    if kind.names_by_value is None:
        names: dict[bytes, str | int | None] = {}
        for name, member in kind.members.items():
            if _is_small_builtin(member._value_):
                text = encode(member._value_)
                names[text] = None if text in names else name
        kind.names_by_value = names
    return kind.names_by_value


def _is_small_builtin(value: Any) -> bool:
    """Whether an author's value can be encoded without metering: it is small, and consists of tuples and built-in scalars."""
    pending = [value]
    size = 0
    while pending:
        item = pending.pop()
        size += len(item) if type(item) in (tuple, str, bytes) else 0
        if size > _ENUM_VALUE_SIZE_MAX or (type(item) is float and not math.isfinite(item)):
            return False
        if type(item) is tuple:
            pending += item
        elif type(item) not in _ENUM_VALUE_TYPES:
            return False
    return True


def _member(kind: StateType | None, name: str, value: Any) -> Any:
    if isinstance(kind, MembersType):
        return _inside(f"{kind.name}.{name}", kind.fields.get(name), value)
    if isinstance(kind, BlobType) and name == "data" and isinstance(value, str):
        return SCALARS[bytes].normalized(value)
    if isinstance(kind, BlobType) and name == "media_type" and isinstance(value, str):
        return normalize_media_type(value)
    return _inside(f"[{name!r}]", kind.value if isinstance(kind, DictType) else None, value)


def _inside(where: str, kind: StateType | None, value: Any) -> Any:
    try:
        return coerce_json(kind, value)
    except (TypeError, ValueError) as error:
        raise prefix_error(error, where) from None


def _number(kind: StateType | None, value: float) -> int | float | str:
    if not math.isfinite(value):
        raise ValueError("expected a finite number of at most 1.8e308")

    if isinstance(kind, IntType | TallyType):
        if abs(value) > JSON_INT_MAX:
            raise ValueError(
                'an integer beyond 2**53 - 1 must be sent as a string, such as "9007199254740993", to avoid rounding'
            )
        if value.is_integer():
            return int(value)

    if isinstance(kind, DecimalType):
        number = Decimal(repr(value))
        if len(number.as_tuple().digits) > FLOAT_DIGITS:
            raise ValueError(
                f'a decimal of more than {FLOAT_DIGITS} digits must be sent as a string, such as "0.3", to avoid rounding'
            )
        return str(number)
    return value


def _string(kind: StateType | None, value: str) -> str:
    return (kind if isinstance(kind, ScalarType) else SCALARS[str]).normalized(value)
