"""Strict decoding and canonical encoding of client JSON.

A valid payload is a UTF-8 encoded object within the size and nesting limits. It has no duplicate keys, NaN, Infinity or lone
surrogates. Its integers are at most 2**53 - 1 in magnitude; larger ones are sent as strings where the schema allows it.

The fast path decodes and re-encodes the payload. If the bytes round-trip, they have no duplicate keys, non-canonical forms or
whitespace. Any other payload takes the slow path, which either reports the error or accepts the non-canonical form.

Invariant: every value that `parse` accepts has exactly one encoding under `encode`, and `parse` accepts that encoding.
"""

from __future__ import annotations

import json
import math
import re
from decimal import Decimal
from itertools import accumulate
from typing import Any, Final, NoReturn

import msgspec

from cluster.documents.meter import paced, pause_point
from cluster.documents.paced_values import decode_json, encode_json
from cluster.errors import InvalidPayload, TooLarge

INTEGER_MAX: Final = 2**53 - 1
_NUMBER_CHARACTERS_MAX: Final = 400
LONG_NUMBER_DIGITS: Final = 16
_LONG_NUMBER: Final = b"0" * LONG_NUMBER_DIGITS
_AS_ZEROS: Final = bytes.maketrans(b"123456789", b"0" * 9)
_NOT_DIGITS: Final = bytes(set(range(256)) - set(b"0123456789"))
_STRING: Final = re.compile(rb'"(?:[^"\\]++|\\.)*+"?', re.DOTALL)
_NOT_BRACKETS: Final = bytes(set(range(256)) - set(b"[]{}"))
_NOT_BRACKETS_OR_QUOTES: Final = _NOT_BRACKETS.replace(b'"', b"")
_NOT_BEFORE_VALUES: Final = bytes(set(range(256)) - set(b",[{"))
_NOT_OPENING: Final = bytes(set(range(256)) - set(b"[{"))
_CONTAINERS: Final = frozenset((dict, list))
_LEVELS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
"""Maps each bracket to its change in nesting depth, as a signed byte: +1 or -1."""

SMALL_BYTES: Final = 512
"""Payloads below this size hold so few values that decoding them costs no steps."""
VALUE_STEPS: Final = 1
ARRAY_STEPS: Final = 3
"""The cost in steps of converting one value, and the additional cost of an array or object."""

decode = msgspec.json.Decoder().decode
"""Decode bytes that are already canonical."""
encode = msgspec.json.Encoder().encode
"""Encode a plain, finite value as canonical JSON: compact, with keys in mapping order and floats in their shortest form."""


def parse(payload: bytes, *, bytes_max: int, depth_max: int, large_floats: bool = False) -> dict[str, object]:
    """Decode a client's JSON object. Raises TooLarge (bytes, nesting) or InvalidPayload (everything else).

    large_floats: read an integer beyond 2**53 - 1 as a float if JavaScript prints that float with the same digits.
    """
    if len(payload) > bytes_max:
        raise TooLarge(f"the payload has {len(payload)} bytes, at most {bytes_max} are allowed")
    _check_nesting(payload, depth_max)

    try:
        if len(payload) < SMALL_BYTES:
            value = decode(payload)
            plain = encode(value) == payload
        else:
            value = decode_json(payload)
            plain = encode_json(value) == payload
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise InvalidPayload(f"the payload is not JSON: {error}") from None

    has_long_number = _LONG_NUMBER in payload.translate(_AS_ZEROS)  # much faster than a regular expression
    if large_floats and has_long_number:
        value = _parse_slowly(payload, _LARGE_FLOATS)
    elif not plain:
        value = _parse_slowly(payload, _STRICT)

    if has_long_number and not in_range(value):
        raise InvalidPayload(
            "an integer in the payload exceeds 2**53 - 1; send it as a string if the parameter's type allows that"
        )
    if value.__class__ is not dict:
        raise InvalidPayload("the payload must be a JSON object")
    return value


def parse_loosely(payload: bytes) -> dict[str, object]:
    """Leniently decode an object that `parse` or its schema rejected, so that the caller can convert or report its values.

    Numbers follow JavaScript: integers beyond 2**53 - 1 become floats, and out-of-range floats become infinite. Strings may
    contain lone surrogates. `parse` has already bounded the nesting. Raises InvalidPayload.
    """
    value = _decode_loosely(payload, _LOOSE)
    if not isinstance(value, dict):
        raise InvalidPayload("the payload must be a JSON object")
    return value


def parse_value(text: bytes, *, depth_max: int, exact: bool) -> object:
    """Decode any JSON value like `parse_loosely`. Raises TooLarge (nesting) or InvalidPayload.

    exact: for a value that no type will check. Large integers keep their digits, and NaN and Infinity are rejected.
    """
    _check_nesting(text, depth_max)
    return _decode_loosely(text, _EXACT if exact else _LOOSE)


def _decode_loosely(payload: bytes, decoder: json.JSONDecoder) -> object:
    try:
        return decoder.decode(payload.decode("utf-8-sig"))
    except UnicodeDecodeError as error:
        raise InvalidPayload(f"the payload is not UTF-8 at byte {error.start}") from None
    except json.JSONDecodeError as error:
        raise InvalidPayload(f"the payload is not JSON: {error}") from None


def encodable(text: str) -> str:
    """Escape lone surrogates in a human-readable string, because neither JSON nor UTF-8 can encode them."""
    return text.encode("utf-8", "backslashreplace").decode()


def conversion_steps(value: object) -> int:
    """Return the cost in steps of converting decoded JSON to handler arguments. The cost depends only on the value."""
    steps = 0
    level: list[Any] = [value if isinstance(value, dict | list) else ()]
    while True:
        inside: list[object] = []
        for container in paced(level):
            inside += container.values() if isinstance(container, dict) else container
        steps += ARRAY_STEPS * len(level) + VALUE_STEPS * len(inside)
        if _CONTAINERS.isdisjoint(map(type, paced(inside))):
            return steps
        level = [each for each in paced(inside) if type(each) in _CONTAINERS]


def estimate_values(payload: bytes) -> int:
    """Return roughly how many values a payload holds, without decoding it."""
    return len(payload.translate(None, _NOT_BEFORE_VALUES))


def has_short_numbers(payload: bytes) -> bool:
    """Whether the payload has too few digits to contain an out-of-range integer."""
    return len(payload.translate(None, _NOT_DIGITS)) < LONG_NUMBER_DIGITS


def in_range(value: object) -> bool:
    """Whether all integers of a decoded value are within 2**53 - 1."""
    pending = [value]
    while pending:
        item = pending.pop()
        if item.__class__ is int:
            if not -INTEGER_MAX <= item <= INTEGER_MAX:
                return False
        elif isinstance(item, dict):
            pending.extend(paced(item.values()))
        elif isinstance(item, list):
            pending.extend(paced(item))
    return True


def _check_nesting(payload: bytes, depth_max: int) -> None:
    """Raise TooLarge if brackets are nested too deeply. Avoids a Python loop over the bytes, which would block the node."""
    if len(payload) < SMALL_BYTES:
        opened = payload.count(b"[") + payload.count(b"{")
    else:
        opened = len(payload.translate(None, _NOT_OPENING))  # slower to start, but much faster per byte
    if opened <= depth_max:
        return
    pause_point()
    if b'\\"' not in payload:  # every quote then delimits a string, and most strings can be dropped without a search
        payload = payload.translate(None, _NOT_BRACKETS_OR_QUOTES).replace(b'""', b"")
    pause_point()
    levels = _STRING.sub(b"", payload).translate(_LEVELS, _NOT_BRACKETS)
    if max(accumulate(memoryview(levels).cast("b")), default=0) > depth_max:
        raise TooLarge(f"the payload is nested more than {depth_max} levels deep")
    pause_point()


def _object_of_pairs(pairs: list[tuple[str, object]]) -> dict[str, object]:
    pause_point()
    found = dict(pairs)
    if len(found) != len(pairs):
        seen: set[str] = set()
        for key, _ in pairs:
            if key in seen:
                raise InvalidPayload(f"the payload has the key {key!r} twice")
            seen.add(key)
    return found


def _integer(text: str) -> int:
    if len(text) > len(str(INTEGER_MAX)) + 1:
        raise InvalidPayload(
            "an integer in the payload exceeds 2**53 - 1; send it as a string if the parameter's type allows that"
        )
    return int(text)


def _float(text: str) -> float:
    value = float(text) if len(text) <= _NUMBER_CHARACTERS_MAX else math.inf
    if not math.isfinite(value):
        raise InvalidPayload("a number in the payload is out of range")
    return value


def _integer_or_float(text: str) -> int | float:
    value = _float(text)
    return value if abs(value) > INTEGER_MAX and Decimal(repr(value)) == Decimal(text) else _integer(text)


def _constant(text: str) -> NoReturn:
    raise InvalidPayload(f"{text} is not JSON")


def _any_integer(text: str) -> int | float:
    value = int(text) if len(text) <= len(str(INTEGER_MAX)) + 1 else INTEGER_MAX + 1
    return value if -INTEGER_MAX <= value <= INTEGER_MAX else _any_float(text)


def _exact_integer(text: str) -> int:
    if len(text) > _NUMBER_CHARACTERS_MAX:
        raise InvalidPayload("a number in the payload is out of range")
    return int(text)


def _any_float(text: str) -> float:
    return float(text) if len(text) <= _NUMBER_CHARACTERS_MAX else math.inf


_STRICT = json.JSONDecoder(object_pairs_hook=_object_of_pairs, parse_int=_integer, parse_float=_float, parse_constant=_constant)
_LARGE_FLOATS = json.JSONDecoder(
    object_pairs_hook=_object_of_pairs, parse_int=_integer_or_float, parse_float=_float, parse_constant=_constant
)
_LOOSE = json.JSONDecoder(
    object_pairs_hook=_object_of_pairs, parse_int=_any_integer, parse_float=_any_float, parse_constant=_any_float
)
_EXACT = json.JSONDecoder(
    object_pairs_hook=_object_of_pairs, parse_int=_exact_integer, parse_float=_float, parse_constant=_constant
)


def _parse_slowly(payload: bytes, decoder: json.JSONDecoder) -> object:
    """Decode a non-canonical payload, or report why it is invalid.

    The caller has bounded the nesting, and therefore the decoder's recursion depth.
    """
    try:
        text = payload.decode("utf-8")
        value: object = decoder.decode(text)
        encode(value)
    except UnicodeDecodeError:
        raise InvalidPayload("the payload is not UTF-8") from None
    except UnicodeEncodeError:
        raise InvalidPayload("the payload contains a lone surrogate") from None
    except json.JSONDecodeError as error:
        raise InvalidPayload(f"the payload is not JSON: {error}") from None
    return value
