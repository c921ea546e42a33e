"""Converts a document's JSON values to the types of a generated client."""

from __future__ import annotations

from typing import Any

import msgspec

from cluster.documents.state.values.blob import BlobReference
from cluster.documents.state.values.scalars import SCALARS


def convert_json(value: Any, kind: Any) -> Any:
    """Convert a JSON value to the given type. Raises msgspec.ValidationError."""
    # Not strict, because integers beyond 2**53 are encoded as strings. Values declared as strings are unaffected.
    return msgspec.convert(value, kind, strict=False, str_keys=True, dec_hook=_decode_custom)


def _decode_custom(kind: type, value: Any) -> Any:
    """Decode a value of a type that msgspec does not support."""
    if kind is BlobReference:
        return BlobReference(value["hash"], value["size"], value["media_type"])
    if kind in SCALARS:
        return SCALARS[kind].from_json(value)
    raise TypeError(f"{kind.__name__} is not a supported type in a view")
