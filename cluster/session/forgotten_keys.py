"""Idempotency keys whose answers a document no longer keeps. A repeat of one gets OutcomeUnknown, and never runs.

The session table drops the least recently used key when it is full. The key is then kept here for a fixed time: KEPT_MS, or
GATEWAY_KEPT_MS if a gateway made it for a call that came without one. So a key protects for that time, however many others are
used meanwhile.

Time is that of log entries, so all replicas drop the same keys. Clocks can jump, so between two keys at most STEP_MS_MAX count.
That only keeps the few keys of quiet documents for longer.

Invariant: no key goes before its time. If there are KEYS_MAX, new ones are refused until the oldest have expired.

Of each key only the last bytes are kept. Keys are hashes or random, so two of them practically never have the same.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from cluster.session.identity import made_by_gateway

KEPT_MS: Final = 300_000
GATEWAY_KEPT_MS: Final = 12_000
ON_ITS_WAY_MS: Final = 2_000
STEP_MS_MAX: Final = 1_000
KEYS_MAX: Final = 262_144
"""Keys of either kind at one document: 870 a second that clients chose, 21,000 that gateways made."""
DIGEST_BYTES: Final = 8
BLOCK_BYTES: Final = 2_048 * DIGEST_BYTES
"""Keys expire in blocks of this size."""
MEMORY_BYTES: Final = 100
"""Memory of one key."""


def repeatable_ms(key: bytes) -> int:
    """For how long after its first attempt a command may be repeated under this key. The rest of the time that the key is kept
    is for an attempt that is on its way.
    """
    return (GATEWAY_KEPT_MS if made_by_gateway(key) else KEPT_MS) - ON_ITS_WAY_MS


class KeyBlock(Struct, frozen=True, array_like=True):
    """Keys that were dropped one after the other. newest_ms: when the last of them was, by `StoredKeys.clock_ms`."""

    newest_ms: int
    digests: bytes


class StoredKeys(Struct, frozen=True, array_like=True):
    """Keys of one kind, oldest first. clock_ms: the time that has counted so far. entry_ms: the newest key's entry."""

    clock_ms: int = 0
    entry_ms: int = 0
    blocks: tuple[KeyBlock, ...] = ()


class StoredForgottenKeys(Struct, frozen=True, array_like=True):
    """All forgotten keys, as they are stored in the record. chosen: by clients. made: by gateways."""

    chosen: StoredKeys = StoredKeys()
    made: StoredKeys = StoredKeys()


class _Block:
    __slots__ = ("digests", "newest_ms")

    def __init__(self, newest_ms: int, digests: bytes = b"") -> None:
        self.newest_ms = newest_ms
        self.digests = bytearray(digests)

    def __iter__(self) -> Iterator[bytes]:
        digests = bytes(self.digests)
        return (digests[start : start + DIGEST_BYTES] for start in range(0, len(digests), DIGEST_BYTES))


class _Keys:
    """Keys of one kind. kept_ms: for how long."""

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
        """The time that has counted when a key comes now. While new keys are refused, all time counts, or they always would
        be.
        """
        passed_ms = now_ms - self._entry_ms
        return self._clock_ms + (passed_ms if len(self.digests) >= KEYS_MAX else min(passed_ms, STEP_MS_MAX))

    def stored(self) -> StoredKeys:
        blocks = tuple([KeyBlock(block.newest_ms, bytes(block.digests)) for block in self._blocks])
        return StoredKeys(self._clock_ms, self._entry_ms, blocks)


class ForgottenKeys:
    """The forgotten keys of one document. now_ms: the time of the entry that is applied."""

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
        """Keep a key that the session table drops now."""
        self._like(key).add(key[-DIGEST_BYTES:], now_ms)

    def full(self, key: bytes, now_ms: int) -> bool:
        """Whether there is no room for another key like this one."""
        return self._like(key).full(now_ms)

    def stored(self) -> StoredForgottenKeys:
        """The keys as they are stored in the record. Equal keys give equal values."""
        return StoredForgottenKeys(self._chosen.stored(), self._made.stored())

    def _like(self, key: bytes) -> _Keys:
        return self._made if made_by_gateway(key) else self._chosen
