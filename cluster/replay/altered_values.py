"""Generates a different value of the same type for audits: rotated letters and digits, the next enum member, the next day.

Invariant: a handler that accepts the original value also accepts the substitute, unless its own code refuses it.
"""

from __future__ import annotations

import base64
import string
from typing import Any, Final

from cluster.documents.state import StateType
from cluster.documents.state.json_coercion import item_type
from cluster.documents.state.types import KeyType, MembersType, OptionalType
from cluster.documents.state.values.blob import BlobType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.scalars import FLIPPED, NEXT_HEX_DIGIT, EnumType, LiteralType, ScalarType

__all__ = ["another"]

FILE_MEMBERS: Final = frozenset(("data", "media_type"))
"""The members of a Blob in a payload."""
_LETTERS: Final = "abcdefghijklmnopqrstuvwxyz"
_TURNED: Final = str.maketrans(
    _LETTERS + _LETTERS.upper() + string.digits,
    _LETTERS[13:] + _LETTERS[:13] + _LETTERS[13:].upper() + _LETTERS[:13].upper() + "1234567890",
)
_SIGNS: Final = " " + string.punctuation
_OTHER_SIGNS: Final = str.maketrans(_SIGNS, _SIGNS[1:] + _SIGNS[0])


def another(value: Any, kind: StateType | None = None) -> Any:
    """Return decoded JSON with every value changed. `kind` is its type, or None for untyped JSON from another program."""
    if value is None:
        return None
    if isinstance(kind, OptionalType):
        kind = kind.inner

    if isinstance(value, dict):
        if value.keys() == FILE_MEMBERS and (data := _bytes_of(value["data"])) is not None:
            return {**value, "data": base64.b64encode(data.translate(FLIPPED)).decode("ascii")}
        if isinstance(kind, BlobType) and "hash" in value:  # an uploaded file, whose bytes no handler reads
            return {**value, "hash": value["hash"].translate(NEXT_HEX_DIGIT)}
        if isinstance(kind, DictType):
            return {_other_key(name, kind.key): another(each, kind.value) for name, each in value.items()}
        return {name: another(each, _member(kind, name)) for name, each in value.items()}
    if isinstance(value, list):
        return [another(each, item_type(kind, index)) for index, each in enumerate(value)]

    if isinstance(kind, EnumType | LiteralType):
        members: list[Any] = kind.json_schema({})["enum"]
        return members[(members.index(value) + 1) % len(members)]
    if isinstance(value, bool):
        return not value
    if isinstance(kind, ScalarType) and kind.altered is not None:
        return kind.to_json(kind.altered(kind.from_json(value)))
    if isinstance(value, str):
        return _other_text(value)
    return value + 1 if value + 1 != value else value / 2  # adding one does not change a large float


def _member(kind: StateType | None, name: str) -> StateType | None:
    return kind.fields.get(name) if isinstance(kind, MembersType) else None


def _other_key(name: str, kind: KeyType) -> str:
    key = another(kind.to_json(kind.from_wire_key(name)), kind)
    return kind.wire_key(kind.to_plain(kind.from_json(key)))


def _other_text(text: str) -> str:
    """Return a string of the same byte length with different letters and digits.

    Spaces and punctuation carry the string's structure, so they are kept unless the string contains nothing else.
    """
    turned = "".join([each if each.isascii() else chr(ord(each) ^ 2) for each in text.translate(_TURNED)])
    return turned if turned != text else text.translate(_OTHER_SIGNS)


def _bytes_of(text: object) -> bytes | None:
    """Decode base64, or return None if the value is not valid base64."""
    try:
        return base64.b64decode(text, validate=True) if isinstance(text, str) else None
    except ValueError:
        return None
