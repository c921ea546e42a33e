"""Decodes the notations in which other systems write structured values: PostgreSQL, Python, MongoDB and Firestore."""

from __future__ import annotations

import ast
import json
import re
import warnings
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from cluster.tools.transfer.json_rows import json_value
from cluster.tools.transfer.time_formats import unix_time

_ARRAY_TOKEN: Final = re.compile(r'"((?:[^"\\]|\\.)*)"|[^{},"\\\s]+|[{}]', re.DOTALL | re.ASCII)
_IN_JSON: Final = {"{": "[", "}": "]", "NULL": "null"}


class Element(str):
    """An element of a PostgreSQL array, which is text whatever its type."""


def postgresql_array(text: str) -> list[Any]:
    """Parse an array such as `{a,"b c",NULL}` into `Element`s, None and lists. Raises ValueError."""

    def as_json(token: re.Match[str]) -> str:
        return _IN_JSON.get(token[0]) or json.dumps(token[0] if token[1] is None else re.sub(r"(?s)\\(.)", r"\1", token[1]))

    def wrap_elements(items: list[Any]) -> list[Any]:
        return [wrap_elements(each) if isinstance(each, list) else None if each is None else Element(each) for each in items]

    try:
        return wrap_elements(json.loads(_ARRAY_TOKEN.sub(as_json, text)))
    except ValueError:
        raise ValueError(f'expected an array such as ["a", "b c"] or {{a,"b c"}}, got {text[:40]!r}') from None


def structure(text: str) -> Any:
    """Parse JSON, or the `repr` of a Python value, which pandas writes into CSV. Raises ValueError."""
    try:
        return json_value(text)
    except ValueError:
        with suppress(ValueError, TypeError, SyntaxError, MemoryError), warnings.catch_warnings(action="ignore"):
            # The comparison rejects NumPy's ['a' 'b'], which Python reads as ['ab'].
            if repr(value := ast.literal_eval(text)) == text and value is not None:
                return value if isinstance(value, bytes) else json_value(json.dumps(value))
        raise


def unwrap_scalar(value: dict[str, Any]) -> Any:
    """Return the scalar in a Firestore timestamp or in MongoDB's Extended JSON. Other objects are returned unchanged."""
    match {name.removeprefix("_"): each for name, each in value.items()}:
        case {"seconds": int(seconds), "nanoseconds": int(nanoseconds), **rest} if rest.keys() <= {"type"}:
            return unix_time(seconds + Decimal(nanoseconds).scaleb(-9), "s")  # the web SDK adds `type`
    if not any(name.startswith("$") for name in value):
        return value
    import bson  # slow to import
    from bson import json_util

    options = json_util.JSONOptions(tz_aware=True, uuid_representation=bson.binary.UuidRepresentation.STANDARD)
    try:
        decoded = json_util.loads(json.dumps(value, default=float), json_options=options)
    except Exception as error:  # the type depends on the malformed member
        raise ValueError(f"invalid Extended JSON: {error}") from None
    match decoded:
        case bson.ObjectId() | UUID():
            return str(decoded)
        case bson.Decimal128() | float():
            return Decimal(str(decoded))
        case int():
            return int(decoded)
        case bytes() | datetime():
            return decoded
    return value
