"""The two uses of a command's seed: values for document code, and the IDs that Moot assigns to rows, asks and errors.

A node derives both from the same bytes. `assert_hidden` varies the values while the IDs stay the same, so its seeds have a mask
in front. The mask is logged with the seed, so such a history replays like any other.
"""

from __future__ import annotations

from typing import Final

SEED_BYTES: Final = 32


def with_ids_of(seed: bytes, other: bytes) -> bytes:
    """Return a seed with the values of `seed` and the IDs of `other`."""
    return _xor(seed, other) + seed


def value_seed(seed: bytes) -> bytes:
    """Return the seed of `ctx.random` and `ctx.new_id`."""
    return seed[-SEED_BYTES:]


def id_seed(seed: bytes) -> bytes:
    """Return the seed of the IDs of rows, asks and errors."""
    # A mask, unlike a second seed, preserves the trailing bytes in which the commands of one entry differ.
    return _xor(seed[:SEED_BYTES], seed[SEED_BYTES:]) if len(seed) == 2 * SEED_BYTES else seed


def _xor(one: bytes, other: bytes) -> bytes:
    return bytes(left ^ right for left, right in zip(one, other, strict=True))
