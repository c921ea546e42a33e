"""Encodes the values that Python programs send to documents. Clients, workers and the test kit all use this module.

Types of other packages, such as NumPy, pandas and Pydantic, are recognized by their protocols. docs/authoring/values.md has the
table of values against which this module is tested.

Invariant: a value that JSON cannot represent raises an error with its path. msgspec alone would encode NaN as null.
"""

from __future__ import annotations

import copy
import dataclasses
import operator
import os
from collections.abc import Callable, Iterable, Mapping, Sequence, Set, ValuesView
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from math import isfinite
from numbers import Real
from typing import Any, Final
from uuid import UUID

import msgspec

from cluster.documents.state.types import check_encodable
from cluster.documents.state.values.annotations import json_form
from cluster.documents.state.values.blob import Blob, as_sent
from cluster.documents.state.values.record import Record
from cluster.documents.state.values.scalars import ENCODED_SCALARS
from cluster.errors import InvalidArguments, InvalidPayload
from cluster.ids import Principal

DEPTH_MAX: Final = 100
"""Far deeper than nodes accept, so this limit only detects cycles."""
_PATH_CHARACTERS_MAX: Final = 200
_SCALARS: Final = frozenset((str, int, bool, type(None), bytes))
_NATIVE: Final = _SCALARS - {str} | {bytearray, memoryview, date, time, timedelta, UUID, msgspec.Raw, msgspec.UnsetType}
"""The types whose every value msgspec encodes correctly."""

_Path = list[str | int]
_encode = msgspec.json.encode


def encode(value: Any) -> bytes:
    """Encode parameters, an answer or a presence value as JSON. Raises the errors of `sendable`."""
    try:
        if _is_plain(value):
            return _encode(value)
    except (UnicodeEncodeError, RecursionError):
        pass  # the slow path finds the location
    return _encode(sendable(value))


def encode_arguments(arguments: Any) -> bytes:
    """Encode the arguments of views or of a query. Raises TypeError or InvalidArguments."""
    try:
        return encode(arguments)
    except InvalidPayload as error:
        raise InvalidArguments(error.message) from None


def sendable(value: Any) -> Any:
    """Return an equivalent value that msgspec encodes correctly.

    Raises TypeError for an unsupported type, and InvalidPayload for an unsupported value. Messages start with the path.
    """
    path: _Path = []
    try:
        return _convert(value, path)
    except (TypeError, ValueError, OverflowError) as error:
        steps = "".join(f".{step}" if str(step).isidentifier() else f"[{step!r}]" for step in path)
        message = f"{steps.removeprefix('.')[:_PATH_CHARACTERS_MAX] or 'the value'}: {error}"
        if isinstance(error, TypeError):
            raise TypeError(message) from None
        raise (InvalidPayload(message, field=path[0]) if path else InvalidPayload(message)) from None


def with_stored_enums(value: Any) -> Any:
    """Replace the Enum members in dicts, lists and tuples with their stored form, which is how the test kit sends them."""
    with suppress(RecursionError):  # `encode` reports it
        if _is_plain(value):
            return value
    return _replace_enums(value, ())


def _replace_enums(value: Any, parents: tuple[int, ...]) -> Any:
    if type(value) in _SCALARS:
        return value
    if isinstance(value, Enum):
        with suppress(TypeError):  # documents cannot declare this class, such as a Flag
            return json_form(value)
    if id(value) in parents or len(parents) > DEPTH_MAX:
        return value  # `encode` reports it
    parents += (id(value),)
    if isinstance(value, dict):
        return {_replace_enums(key, parents): _replace_enums(item, parents) for key, item in value.items()}
    if type(value) in (list, tuple):
        return tuple(_replace_enums(item, parents) for item in value)
    return value


def _is_plain(value: Any) -> bool:
    """Whether a value needs no conversion. This is the hot path, so it copies nothing."""
    kind = type(value)
    if kind is dict:
        for name, item in value.items():
            if type(name) is not str or not (type(item) in _SCALARS or _is_plain(item)):
                return False
        return True
    if kind is list or kind is tuple:
        kinds = set(map(type, value))
        return kinds <= _SCALARS or all(map(isfinite if kinds == {float} else _is_plain, value))
    return isfinite(value) if kind is float else kind in _SCALARS


def _convert(value: Any, path: _Path) -> Any:
    """Convert a value. After an exception, `path` is the location of its cause."""
    if type(value) in _NATIVE:
        return value
    for base, convert in _CONVERSIONS:
        if isinstance(value, base):
            return convert(value)

    if isinstance(value, Mapping):
        return _object(value.items(), path)
    if isinstance(value, Sequence | Set | ValuesView):
        return _array(value, path)

    if isinstance(value, msgspec.Struct):  # remains a Struct, to keep its tag and its renamed fields
        struct = copy.copy(value)
        for name in value.__struct_fields__:
            item = getattr(value, name)
            converted = _member(name, item, path)
            if not _encodes_as(item, converted):  # `omit_defaults` recognizes a default by its identity
                msgspec.structs.force_setattr(struct, name, converted)
        return struct

    if (names := _field_names(type(value))) is not None:
        fields = [(name, getattr(value, name, msgspec.UNSET)) for name in names]
        return _object([(name, item) for name, item in fields if item is not msgspec.UNSET], path)
    return _convert(_unwrap(value), path)


def _encodes_as(value: Any, converted: Any) -> bool:
    try:
        return _encode(value) == _encode(converted)
    except TypeError:
        return False


def _member(step: str | int, value: Any, path: _Path) -> Any:
    if len(path) >= DEPTH_MAX:
        raise ValueError("the value contains itself, or is nested too deeply")
    path.append(step)
    converted = _convert(value, path)
    path.pop()
    return converted


def _array(items: Iterable[Any], path: _Path) -> list[Any]:
    return [_member(index, item, path) for index, item in enumerate(items)]


def _object(items: Iterable[tuple[Any, Any]], path: _Path) -> dict[str, Any]:
    members = {}
    for key, item in items:
        name = _name(_convert(key, path))
        if name in members:
            raise ValueError(f"two keys have the same JSON form, {name!r}")
        members[name] = _member(name, item, path)
    return members


def _name(key: Any) -> str:
    """Return the name of a dictionary key in a JSON object. Numbers and tuples are named by their JSON text."""
    if key is None or isinstance(key, bool):
        raise TypeError(f"{key} cannot be a key")
    name = msgspec.to_builtins(key)
    return name if isinstance(name, str) else _encode(key).decode()


def _field_names(cls: type) -> list[str] | None:
    """Return the fields of a dataclass or an attrs class, or None for other classes."""
    if dataclasses.is_dataclass(cls):
        return [field.name for field in dataclasses.fields(cls)]
    if hasattr(cls, "__attrs_attrs__"):
        return [field.name for field in cls.__attrs_attrs__ if not field.name.startswith("_")]
    return None


def _unwrap(value: Any) -> Any:
    """Return the builtin value that an object of another package represents."""
    cls = type(value)
    # For NumPy's times, also in structured arrays, `tolist` would turn nanoseconds into integers and NaT into None.
    dtype = getattr(value, "dtype", None)
    if getattr(dtype, "kind", "") in ("m", "M"):
        return list(value) if value.ndim else _numpy_time(value)
    if names := getattr(dtype, "names", None):
        return list(value) if value.ndim else {name: value[name] for name in names}
    if hasattr(cls, "tolist") and type(builtin := value.tolist()) is not cls:
        return builtin
    if hasattr(cls, "model_dump"):
        return value.model_dump()
    if hasattr(cls, "__index__"):
        return operator.index(value)
    if isinstance(value, os.PathLike):
        return os.fsdecode(value)
    if isinstance(value, Real):
        if value != _float(float(value)):
            raise ValueError(f"{value} is not exactly a float: round it with float()")
        return float(value)
    raise TypeError(f"{cls.__name__} cannot be sent: convert it to a dict, a list, a string, a number or None")


def _numpy_time(value: Any) -> date | timedelta:
    unit_is_seconds_or_finer = str(value.dtype).endswith("s]")
    builtin = (value.astype(f"{value.dtype.kind}8[us]") if unit_is_seconds_or_finer else value).item()
    if not isinstance(builtin, date | timedelta):
        raise ValueError(f"{value} is not a valid time or duration")
    return builtin


def _enum(member: Enum) -> Any:
    """Return the value, because the parameter need not be an Enum. If it is, the node finds the member by that value."""
    try:
        return _convert(member.value, [])
    except (TypeError, ValueError):
        return json_form(member)


def _text(value: str) -> str:
    check_encodable(value)
    return str.__str__(value)


def _float(value: float) -> float:
    if not isfinite(value):
        raise ValueError(f"{value} is not a finite number")
    return float(value)


def _decimal(value: Decimal) -> Decimal:
    if not value.is_finite():
        raise ValueError(f"{value} is not a finite number")
    return Decimal(value)


def _datetime(value: datetime) -> datetime:
    if value != value:  # pandas.NaT
        raise ValueError(f"{value} is not a valid time or duration")
    moment = datetime.combine(datetime.date(value), datetime.timetz(value))
    offset = moment.utcoffset()
    return moment.astimezone(UTC) if offset and offset.seconds % 60 else moment  # RFC 3339 offsets have no seconds


_CONVERSIONS: Final[tuple[tuple[type | tuple[type, ...], Callable[[Any], Any]], ...]] = (
    (Enum, _enum),
    (str, _text),
    (float, _float),
    (int, int),
    (bytes, bytes),
    (Decimal, _decimal),
    (datetime, _datetime),
    (date, lambda value: date(value.year, value.month, value.day)),
    (timedelta, lambda value: timedelta(value.days, value.seconds, value.microseconds)),
    (UUID, str),
    (Principal, lambda value: _text(str(value))),
    (Blob, as_sent),
    ((Record, *ENCODED_SCALARS), json_form),
)
"""The conversion for each class and its subclasses. The first match applies."""
