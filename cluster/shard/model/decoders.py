"""Decoders for bytes from a disk or another node, each of which raises a specific Moot error for malformed input."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import msgspec

from cluster.errors import ClusterError
from cluster.foundation.decoding import UNDECODABLE

T = TypeVar("T")


def of_json(kind: type[T], error: type[ClusterError], why: str) -> Callable[[bytes], T]:
    """Return a JSON decoder for `kind` that raises `error` on malformed input. `why` is the prefix of the error message."""
    return _raising(msgspec.json.Decoder(kind).decode, error, why)


def of_msgpack(kind: type[T], error: type[ClusterError], why: str) -> Callable[[bytes], T]:
    """Return a MessagePack decoder for `kind` that raises `error` on malformed input, like `of_json`."""
    return _raising(msgspec.msgpack.Decoder(kind).decode, error, why)


def _raising(decode: Callable[[bytes], T], error: type[ClusterError], why: str) -> Callable[[bytes], T]:
    def decode_or_raise(data: bytes) -> T:
        try:
            return decode(data)
        except UNDECODABLE as cause:
            raise error(f"{why}: {cause}") from cause

    return decode_or_raise
