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

import base64
import binascii
import math
import re
import sys
import uuid
from collections.abc import Callable
from datetime import date, timedelta
from decimal import Decimal
from typing import Any, Final

from cluster.documents.canonical_json import encode
from cluster.documents.portable.iso_8601 import datetime_from
from cluster.documents.state.types import MembersType, OptionalType, StateType, located
from cluster.documents.state.values.blob import BlobType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.lists import ListType
from cluster.documents.state.values.media_types import normalized
from cluster.documents.state.values.scalars import (
    JSON_INT_MAX,
    BytesType,
    DatetimeType,
    DecimalType,
    EnumType,
    FloatType,
    IntType,
    TimedeltaType,
    UuidType,
)
from cluster.documents.state.values.sets import OrderedSetType
from cluster.documents.state.values.tally import TallyType
from cluster.documents.state.values.tuples import FixedTupleType, TupleType
from cluster.errors import InvalidName

FLOAT_DIGITS: Final = sys.float_info.dig
"""The number of decimal digits that a float always preserves."""
_MOMENT: Final = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d(?:[.,]\d+)?)? ?(Z|[+-]\d\d(?::?\d\d)?)?\Z", re.ASCII)
_FINE_FRACTION: Final = re.compile(r"(\.\d{6})\d+", re.ASCII)
_SCALARS: Final = frozenset((type(None), bool, int, float, str, bytes, Decimal, date, timedelta, uuid.UUID))
_ENUM_VALUE_SIZE_MAX: Final = 256
_DATETIME: Final = DatetimeType("datetime")


def readable(kind: StateType | None, value: Any) -> Any:
    """Return a client's JSON in a form that `from_json` accepts, unchanged if possible. Raises the errors of `respelled`."""
    if kind is not None:
        try:
            kind.from_json(value)
        except (TypeError, ValueError, InvalidName):
            pass
        else:
            return value
    return respelled(kind, value)


def read(kind: StateType, value: Any) -> Any:
    """Decode a client's JSON in any supported encoding. Raises TypeError, ValueError or InvalidName."""
    try:
        return kind.from_json(value)
    except (TypeError, ValueError, InvalidName):
        return kind.from_json(respelled(kind, value))


def respelled(kind: StateType | None, value: Any) -> Any:
    """Convert decoded JSON to the canonical encoding of its type. A value that does not match its type is left unchanged.

    kind: the declared type, or None for an undeclared value.

    Raises TypeError or ValueError for values that no type can store: invalid Unicode and non-finite numbers.
    """
    if isinstance(kind, OptionalType):
        kind = None if value is None else kind.inner
    if isinstance(kind, EnumType) and kind.by_name and not (isinstance(value, str) and value in kind.members):
        return _names_by_value(kind).get(encode(respelled(None, value))) or value
    if isinstance(kind, FloatType) and isinstance(value, int) and JSON_INT_MAX < abs(value) <= sys.float_info.max:
        return float(value)
    if isinstance(value, dict):
        key = kind.key if isinstance(kind, DictType) else None
        members = {_key(key, name): _member(kind, name, each) for name, each in value.items()}
        if len(members) != len(value):
            raise ValueError("the dictionary has a duplicate key")
        return members
    if isinstance(value, list):
        return [_inside(f"[{place}]", item_type(kind, place), each) for place, each in enumerate(value)]
    if isinstance(value, str):
        return _TEXTS.get(type(kind), _text)(value)
    return _number(kind, value) if isinstance(value, float) else value


def item_type(kind: StateType | None, place: int) -> StateType | None:
    """Return the type of an array element, or None if it is undeclared."""
    if isinstance(kind, FixedTupleType):
        return kind.items[place] if place < len(kind.items) else None
    return kind.item if isinstance(kind, ListType | TupleType | OrderedSetType) else None


def _key(kind: StateType | None, name: str) -> Any:
    if isinstance(kind, EnumType) and kind.by_name and name not in kind.members:
        return _names_by_value(kind).get(_text(name).encode()) or respelled(kind, name)
    return _TEXTS.get(type(kind), _text)(name)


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
    pending, size = [value], 0
    while pending:
        item = pending.pop()
        size += len(item) if type(item) in (tuple, str, bytes) else 0
        if size > _ENUM_VALUE_SIZE_MAX or (type(item) is float and not math.isfinite(item)):
            return False
        if type(item) is tuple:
            pending += item
        elif type(item) not in _SCALARS:
            return False
    return True


def _member(kind: StateType | None, name: str, value: Any) -> Any:
    if isinstance(kind, MembersType):
        return _inside(f"{kind.name}.{name}", kind.fields.get(name), value)
    if isinstance(kind, BlobType) and name == "data" and isinstance(value, str):
        return _base64(value)
    if isinstance(kind, BlobType) and name == "media_type" and isinstance(value, str):
        return normalized(value)
    return _inside(f"[{name!r}]", kind.value if isinstance(kind, DictType) else None, value)


def _inside(where: str, kind: StateType | None, value: Any) -> Any:
    try:
        return respelled(kind, value)
    except (TypeError, ValueError) as error:
        raise located(error, where) from None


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


def _text(value: str) -> str:
    try:
        value.encode("utf-8")
    except UnicodeEncodeError as error:
        raise ValueError(f"the string contains a lone surrogate at offset {error.start}") from None
    return value


def _base64(value: str) -> str:
    """Normalize base64 that may be URL-safe, unpadded or split across lines."""
    if value.startswith("data:"):
        raise ValueError('expected base64, not a data URL: send what follows "base64,"')
    digits = "".join(value.split()).rstrip("=").replace("-", "+").replace("_", "/")
    try:
        data = base64.b64decode(digits + "=" * (-len(digits) % 4), validate=True)
    except (binascii.Error, ValueError):
        raise ValueError("the string is not valid base64") from None
    return base64.b64encode(data).decode("ascii")


def _moment(value: str) -> str:
    text = value.strip().upper()
    match = _MOMENT.match(text)
    if match is None:
        raise ValueError(f"expected a time as in RFC 3339, such as 2026-01-31T12:00:00Z, got {value[:40]!r}")
    if match[1] is None:
        raise ValueError("the time has no time zone: end it with Z for UTC, or with an offset such as +01:00")
    moment = datetime_from(text[: match.start(1)].rstrip() + match[1])
    spelt: str = _DATETIME.plain_to_json(_DATETIME.to_plain(moment))
    return spelt


def _duration(value: str) -> str:
    return _FINE_FRACTION.sub(r"\1", value.strip().upper().replace(",", "."))


def _uuid(value: str) -> str:
    """Normalize a UUID that may be written without hyphens, in braces or as a URN."""
    text = value.strip().lower().removeprefix("urn:uuid:").removeprefix("{").removesuffix("}")
    return str(uuid.UUID(text)) if re.fullmatch("[0-9a-f]{32}", text) else text


_TEXTS: Final[dict[type, Callable[[str], str]]] = {
    BytesType: _base64,
    DatetimeType: _moment,
    TimedeltaType: _duration,
    UuidType: _uuid,
}
