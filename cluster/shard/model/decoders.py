"""Decoders for bytes that come from a disk or from another node. Each says what it means if they do not decode."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import msgspec

from cluster.decoding import UNDECODABLE
from cluster.errors import ClusterError

T = TypeVar("T")


def of_json(kind: type[T], error: type[ClusterError], why: str) -> Callable[[bytes], T]:
    """Decodes JSON of this kind, or raises `error`. why: what its message begins with."""
    return _raising(msgspec.json.Decoder(kind).decode, error, why)


def of_msgpack(kind: type[T], error: type[ClusterError], why: str) -> Callable[[bytes], T]:
    """The same for MessagePack."""
    return _raising(msgspec.msgpack.Decoder(kind).decode, error, why)


def _raising(decode: Callable[[bytes], T], error: type[ClusterError], why: str) -> Callable[[bytes], T]:
    def decoded(data: bytes) -> T:
        try:
            return decode(data)
        except UNDECODABLE as cause:
            raise error(f"{why}: {cause}") from cause

    return decoded
