"""`SizedCache`: an LRU cache that is bounded in bytes, for values whose size varies."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Generic, TypeVar

K = TypeVar("K")
V = TypeVar("V")


class SizedCache(Generic[K, V]):
    """An LRU cache of at most `entries_max` values and `bytes_max` bytes. The newest value stays even if it alone is larger."""

    __slots__ = ("_bytes_max", "_entries", "_entries_max", "size_bytes")

    def __init__(self, bytes_max: int, entries_max: int) -> None:
        self._bytes_max = bytes_max
        self._entries_max = entries_max
        self._entries: dict[K, tuple[V, int]] = {}
        """Each value with its size, most recently used last."""
        self.size_bytes = 0

    def __len__(self) -> int:
        return len(self._entries)

    def __contains__(self, key: K) -> bool:
        return key in self._entries

    def __iter__(self) -> Iterator[K]:
        return iter(self._entries)

    def items(self) -> Iterator[tuple[K, V]]:
        """Iterate over the keys and values without marking them as used."""
        return ((key, entry[0]) for key, entry in self._entries.items())

    def get(self, key: K) -> V | None:
        """Return a value and mark it as used, or return None."""
        entry = self._entries.pop(key, None)
        if entry is None:
            return None
        self._entries[key] = entry
        return entry[0]

    def put(self, key: K, value: V, size_bytes: int) -> None:
        """Add or replace a value, and evict the least recently used ones that no longer fit."""
        self.add(key, value, size_bytes)
        self.trim()

    def add(self, key: K, value: V, size_bytes: int) -> None:
        """Like `put`, but leave the eviction to the next `trim`."""
        self.discard(key)
        self._entries[key] = value, size_bytes
        self.size_bytes += size_bytes

    def trim(self) -> None:
        """Evict the least recently used values until the rest fit."""
        entries = self._entries
        while len(entries) > self._entries_max or (self.size_bytes > self._bytes_max and len(entries) > 1):
            self.discard(next(iter(entries)))

    def clear(self) -> None:
        """Remove all values."""
        self._entries.clear()
        self.size_bytes = 0

    def discard(self, key: K) -> None:
        """Remove a value, if it is cached."""
        entry = self._entries.pop(key, None)
        if entry is not None:
            self.size_bytes -= entry[1]
