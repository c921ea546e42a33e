"""The formulas of docs/sizes.md, which bound the resources that a node uses."""

from __future__ import annotations

from typing import Final

MEMORY_BASE_BYTES: Final = 512 << 20
"""The memory that does not depend on the cache: the interpreter, the storage engine, logs, queues and work in progress."""


def memory_bytes_max(cache_bytes_max: int) -> int:
    """Return the most resident memory of a node whose setting `cache_bytes_max` has this value."""
    return MEMORY_BASE_BYTES + 2 * cache_bytes_max
