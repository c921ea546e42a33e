"""Tombstones for idempotency keys whose responses were evicted. A retry with such a key gets OutcomeUnknown and never executes.

When the session table is full, it evicts the least recently used key. The key is then retained here for a fixed time: KEPT_MS,
or GATEWAY_KEPT_MS if a gateway generated it, as gateways do before log version 9. A key therefore prevents duplicates for that
long, regardless of how many other keys are used.

Time comes from log entries, so all replicas expire the same keys. Because clocks can jump, at most STEP_MS_MAX is counted
between two keys. The only side effect is that rarely used documents retain their few keys for longer.

Invariant: no key expires early. At KEYS_MAX, new keys are rejected until the oldest have expired.

Only the last bytes of each key are stored. Keys are hashes or random, so collisions are negligible.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from cluster.foundation.session.identity import made_by_gateway

KEPT_MS: Final = 300_000
GATEWAY_KEPT_MS: Final = 12_000
ON_ITS_WAY_MS: Final = 2_000
STEP_MS_MAX: Final = 1_000
KEYS_MAX: Final = 262_144
"""The limit per document and kind of key. It sustains 870 client keys, or 21,000 gateway keys, per second."""
DIGEST_BYTES: Final = 8
BLOCK_BYTES: Final = 2_048 * DIGEST_BYTES
"""Keys expire in blocks of this size."""
MEMORY_BYTES: Final = 100
"""The memory used per key."""


def repeatable_ms(key: bytes) -> int:
    """How long after its first attempt a command may be retried with this key, or with its number in a gateway's session.

    The rest of the key's retention period is a margin for an attempt in flight.
    """
    return (GATEWAY_KEPT_MS if made_by_gateway(key) else KEPT_MS) - ON_ITS_WAY_MS


class KeyBlock(Struct, frozen=True, array_like=True):
    """A block of consecutively evicted idempotency keys, which expire together.

    newest_ms: when the block's last key was evicted, on the clock `StoredKeys.clock_ms`.
    """

    newest_ms: int
    digests: bytes


class StoredKeys(Struct, frozen=True, array_like=True):
    """The stored form of a document's evicted idempotency keys of one kind (client- or gateway-generated), oldest first.

    clock_ms: the clock by which keys expire. With each eviction, it advances by the time since the previous eviction. Each
    advance is capped at STEP_MS_MAX, unless the set of keys is full.
    entry_ms: the time of the log entry that evicted the newest key.
    """

    clock_ms: int = 0
    entry_ms: int = 0
    blocks: tuple[KeyBlock, ...] = ()


class StoredForgottenKeys(Struct, frozen=True, array_like=True):
    """The evicted idempotency keys of a document, as stored in its checkpoint.

    chosen: keys that clients chose.
    made: keys that gateways generated.
    """

    chosen: StoredKeys = StoredKeys()
    made: StoredKeys = StoredKeys()


class _Block:
    """The mutable, in-memory form of a `KeyBlock`: evicted idempotency keys that expire together."""

    __slots__ = ("digests", "newest_ms")

    def __init__(self, newest_ms: int, digests: bytes = b"") -> None:
        self.newest_ms = newest_ms
        self.digests = bytearray(digests)

    def __iter__(self) -> Iterator[bytes]:
        digests = bytes(self.digests)
        return (digests[start : start + DIGEST_BYTES] for start in range(0, len(digests), DIGEST_BYTES))


class _Keys:
    """An expiring set of evicted idempotency keys of one kind (client- or gateway-generated).

    kept_ms: the retention period.
    """

    __slots__ = ("_blocks", "_clock_ms", "_entry_ms", "_kept_ms", "digests")

    def __init__(self, kept_ms: int, stored: StoredKeys) -> None:
        self._kept_ms = kept_ms
        self._clock_ms = stored.clock_ms
        self._entry_ms = stored.entry_ms
        self._blocks = deque([_Block(block.newest_ms, block.digests) for block in stored.blocks])
        self.digests = {digest for block in self._blocks for digest in block}

    def add(self, digest: bytes, now_ms: int) -> None:
        blocks = self._blocks
        self._clock_ms = clock_ms = self._clock_at(now_ms)
        self._entry_ms = now_ms
        while blocks and blocks[0].newest_ms + self._kept_ms <= clock_ms:
            self.digests.difference_update(blocks.popleft())
        if not blocks or len(blocks[-1].digests) >= BLOCK_BYTES:
            blocks.append(_Block(clock_ms))
        newest = blocks[-1]
        newest.newest_ms = clock_ms
        newest.digests += digest
        self.digests.add(digest)

    def full(self, now_ms: int) -> bool:
        return len(self.digests) >= KEYS_MAX and self._blocks[0].newest_ms + self._kept_ms > self._clock_at(now_ms)

    def _clock_at(self, now_ms: int) -> int:
        """The value of the retention clock if a key were added now.

        While the set is full, elapsed time counts without the cap. Otherwise no key would ever expire.
        """
        passed_ms = now_ms - self._entry_ms
        return self._clock_ms + (passed_ms if len(self.digests) >= KEYS_MAX else min(passed_ms, STEP_MS_MAX))

    def to_stored(self) -> StoredKeys:
        blocks = tuple([KeyBlock(block.newest_ms, bytes(block.digests)) for block in self._blocks])
        return StoredKeys(self._clock_ms, self._entry_ms, blocks)


class ForgottenKeys:
    """The set of idempotency keys that one document has recently evicted from its session table.

    In its methods, `now_ms` is the time of the log entry being applied.
    """

    __slots__ = ("_chosen", "_made")

    def __init__(self, stored: StoredForgottenKeys | None = None) -> None:
        stored = stored or StoredForgottenKeys()
        self._chosen = _Keys(KEPT_MS, stored.chosen)
        self._made = _Keys(GATEWAY_KEPT_MS, stored.made)

    def __len__(self) -> int:
        return len(self._chosen.digests) + len(self._made.digests)

    def __contains__(self, key: bytes) -> bool:
        return key[-DIGEST_BYTES:] in self._like(key).digests

    def add(self, key: bytes, now_ms: int) -> None:
        """Retain a key that the session table is evicting."""
        self._like(key).add(key[-DIGEST_BYTES:], now_ms)

    def full(self, key: bytes, now_ms: int) -> bool:
        """Whether the set is at capacity for keys of this kind."""
        return self._like(key).full(now_ms)

    def to_stored(self) -> StoredForgottenKeys:
        """The keys as stored in the checkpoint. The result is deterministic."""
        return StoredForgottenKeys(self._chosen.to_stored(), self._made.to_stored())

    def _like(self, key: bytes) -> _Keys:
        return self._made if made_by_gateway(key) else self._chosen
