"""The key hash that assigns a document to a shard. It is part of the disk and wire formats, so it must never change."""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from hashlib import blake2b

HASH_SPACE = 1 << 32

Interval = tuple[int, int]
"""A half-open range (start, end) of key hashes."""
EVERYTHING: Interval = (0, HASH_SPACE)


@lru_cache(maxsize=65536)
def key_hash(space: str, key: str) -> int:
    """Hash of (space, key) in [0, 2**32): the first 4 bytes, big-endian, of BLAKE2b over `space NUL key` in UTF-8."""
    return int.from_bytes(blake2b(f"{space}\0{key}".encode(), digest_size=4).digest(), "big")


def covers_all(intervals: Iterable[Interval]) -> bool:
    """Whether these intervals, which may overlap, cover the whole hash space."""
    reached = 0
    for start, end in sorted(intervals):
        if start > reached:
            return False
        reached = max(reached, end)
    return reached == HASH_SPACE
