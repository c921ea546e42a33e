"""Sorts, encodes, decodes, hashes and frees large plain values with pause points, because a single call into C cannot pause.

A value takes longer to build than to encode or free. Work that has not been asked to check its time slice (`Meter.pause_below`)
therefore has only small values, and makes a single call.

Invariant: the results equal those of one call.
"""

from __future__ import annotations

import hashlib
import heapq
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import Any, Final, TypeVar

import msgspec

from cluster.documents.meter import ITEMS_PER_POINT, METER, pause_point

T = TypeVar("T")
Container = dict[Any, Any] | list[Any]

SORTED_AT_ONCE: Final = 512
HASHED_BYTES_AT_ONCE: Final = 256 * 1024
FIELDS_MAX: Final = 32
DEPTH_MAX: Final = 3
"""Large containers are looked for inside those with up to `FIELDS_MAX` elements, down to this depth."""
DECODED_BYTES_AT_ONCE: Final = 128 * 1024
"""This much JSON takes about a millisecond to decode."""

_encode: Final = msgspec.json.Encoder().encode
_decode: Final = msgspec.json.Decoder().decode
_split: Final = msgspec.json.Decoder(dict[str, msgspec.Raw] | list[msgspec.Raw]).decode


def portions(container: Container) -> Iterator[Container]:
    """Divide a container into smaller ones of its type, with a pause point before each."""
    rest = iter(container.items() if isinstance(container, dict) else container)
    while portion := type(container)(islice(rest, ITEMS_PER_POINT)):
        pause_point()
        yield portion


def is_container(value: Any) -> bool:
    """Return whether a value is a plain map or array."""
    return type(value) is dict or type(value) is list


def holds_data(container: Container, depth: int) -> bool:
    """Return whether a container is divided into portions, rather than searched for larger ones."""
    return len(container) > FIELDS_MAX or depth == DEPTH_MAX


def in_order(items: Collection[T]) -> Iterable[T]:
    """Like `sorted`, with pause points for the sort and for the caller's loop."""
    if len(items) <= ITEMS_PER_POINT:
        return sorted(items)  # type: ignore[type-var]
    rest = iter(items)
    runs: list[list[Any]] = []
    while run := sorted(islice(rest, SORTED_AT_ONCE)):  # type: ignore[type-var]
        pause_point()
        runs.append(run)
    return chain.from_iterable(_merged_portions(heapq.merge(*runs)))


def _merged_portions(rest: Iterator[T]) -> Iterator[list[T]]:
    while portion := list(islice(rest, ITEMS_PER_POINT)):
        pause_point()
        yield portion


def encode_json(value: Any) -> bytes:
    """Like `canonical_json.encode`, with pause points."""
    if not METER.pause_below:
        return _encode(value)
    return b"".join(list(_json_pieces(value, 0)))


def drain_json(container: Container) -> bytes:
    """Encode a container that the caller has no further use for, which may empty it."""
    if not METER.pause_below:
        return _encode(container)
    encoded = encode_json(container)
    free(container)
    return encoded


def _json_pieces(value: Any, depth: int) -> Iterator[bytes]:
    if not is_container(value) or not value:
        yield _encode(value)
        return

    is_map = isinstance(value, dict)
    separator = b"{" if is_map else b"["
    if holds_data(value, depth):
        for portion in portions(value):
            yield separator + _encode(portion)[1:-1]
            separator = b","
    else:
        for each in value:
            yield separator
            if is_map:
                yield _encode({each: 0})[1:-2]  # any key becomes a string
            yield from _json_pieces(value[each] if is_map else each, depth + 1)
            separator = b","
    yield b"}" if is_map else b"]"


def decode_json(data: bytes) -> Any:
    """Like `canonical_json.decode`, with pause points."""
    if len(data) > DECODED_BYTES_AT_ONCE and METER.in_fiber:
        with suppress(msgspec.DecodeError, UnicodeDecodeError):  # the error must name a position in the whole text
            return _decode_parts(data, 0)
    return _decode(data)


def _decode_parts(data: bytes, depth: int) -> Any:
    pause_point()
    # Splitting an array of scalars takes longer than decoding it.
    if len(data) <= DECODED_BYTES_AT_ONCE or not data.startswith((b"{", b"[{", b"[[")):
        return _decode(data)
    parts = _split(data)
    pause_point()
    if _encode(parts) != data:  # a repeated key may hide an invalid value
        return _decode(data)

    if holds_data(parts, depth):
        whole = type(parts)()
        add = whole.update if isinstance(whole, dict) else whole.extend
        for portion in portions(parts):
            add(_decode(_encode(portion)))
        return whole
    if isinstance(parts, dict):
        return {name: _decode_parts(bytes(part), depth + 1) for name, part in parts.items()}
    return [_decode_parts(bytes(part), depth + 1) for part in parts]


def blake2b(data: bytes, digest_size: int) -> bytes:
    """Return the BLAKE2b digest of the data."""
    digest = hashlib.blake2b(digest_size=digest_size)
    for start in range(0, len(data), HASHED_BYTES_AT_ONCE):
        pause_point()
        digest.update(data[start : start + HASHED_BYTES_AT_ONCE])
    return digest.digest()


def free(container: Container) -> None:
    """Empty a container, and free what only it has held. Its elements are not modified, so others may share them."""
    held = list(_data_in(container, 0)) if METER.pause_below else []
    container.clear()
    while held:
        pause_point()
        held.pop()


def _data_in(container: Container, depth: int) -> Iterator[Container]:
    if holds_data(container, depth):
        yield from portions(container)
        return
    for each in filter(is_container, container.values() if isinstance(container, dict) else container):
        yield from _data_in(each, depth + 1)
