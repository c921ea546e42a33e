"""Converts a document's stored state, which is MessagePack, to JSON and back without running the document's code.

A value that JSON cannot represent becomes an object whose only member is a tag that starts with `$`.

Invariant: `decode(encode(state)) == state`.
"""

from __future__ import annotations

import base64
from contextlib import suppress
from typing import Any

import msgspec

from cluster.documents.state.values.scalars import JSON_INT_MAX
from cluster.errors import InvalidRequest


def encode(state: bytes) -> bytes:
    """Return the JSON text of a stored state."""
    return msgspec.json.encode(_add_tags(msgspec.msgpack.decode(state)))


def decode(text: bytes) -> bytes:
    """Return the stored state that a JSON text describes. Raises InvalidRequest."""
    try:
        return msgspec.msgpack.encode(_remove_tags(msgspec.json.decode(text, type=dict)))
    except (msgspec.DecodeError, ValueError, TypeError, OverflowError, RecursionError) as error:
        raise InvalidRequest(f"invalid state: {error}") from None


def _is_tag(members: dict[str, Any]) -> bool:
    return len(members) == 1 and next(iter(members)).startswith("$")


def _add_tags(value: Any) -> Any:
    if isinstance(value, dict):
        if all(isinstance(key, str) for key in value) and not _is_tag(value):
            return {key: _add_tags(item) for key, item in value.items()}
        return {"$map": _add_tags(list(value.items()))}
    if isinstance(value, list | tuple):
        return list(map(_add_tags, value))
    if isinstance(value, bytes):
        with suppress(UnicodeDecodeError):
            if (text := value.decode()).isprintable():
                return {"$utf8": text}
        return {"$base64": base64.b64encode(value).decode()}
    return {"$int": str(value)} if isinstance(value, int) and abs(value) > JSON_INT_MAX else value


def _remove_tags(value: Any) -> Any:
    if isinstance(value, list):
        return tuple(map(_remove_tags, value))  # it may be the key of a map
    if not isinstance(value, dict):
        return value
    if not _is_tag(value):
        return {key: _remove_tags(item) for key, item in value.items()}

    match value:
        case {"$map": list(pairs)}:
            return dict(_remove_tags(pairs))
        case {"$utf8": str(text)}:
            return text.encode()
        case {"$base64": str(text)}:
            return base64.b64decode(text, validate=True)
        case {"$int": str(text)}:
            return int(text)
    raise ValueError(f"unknown or malformed tag {next(iter(value))!r}")
