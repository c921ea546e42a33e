"""The memory budget that the document caches of all shards of a node share."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.shard.persistence.loads import Load

EVICTED_SHARE: Final = 1 / 16
"""The fraction of the budget that one eviction pass frees. Finding many LRU documents costs the same as finding one."""
OVERRUN_BYTES: Final = 16 << 20
"""How far the caches may outgrow the budget before eviction starts without waiting for the next round of housekeeping."""
PINNED_EXCESS_BYTES: Final = 64 << 20
"""How far watched documents, which cannot be evicted, may exceed the budget before watches of other large ones are refused."""
SLICE_BYTES: Final = 128 << 10
"""The size of the largest state that is encoded or loaded in one turn, which takes a few milliseconds."""


class CacheBudget:
    """The limit and the current size of a node's document caches. `cluster.node.core.retention.eviction` enforces the limit.

    used_bytes: an upper bound on the total size. Caches report all growth, and each eviction pass starts with an exact count.
    overrun_bytes: the size at which the next pass starts immediately.
    pinned_bytes: the size of the watched documents, if the last pass could not meet the limit. Otherwise 0.
    newest: the document that was loaded last.
    read_bytes: what the caches have read and loaded so far, even in vain. See `DocumentCache.begin_slice`.
    slice_bytes: see SLICE_BYTES.
    loads: the large documents that are being loaded, in the order of their next time slices.
    loaded_bytes: the size of the largest such document since the last pass. It may exceed `overrun_bytes` during the next.
    """

    __slots__ = (
        "bytes_max",
        "loaded_bytes",
        "loads",
        "newest",
        "overrun_bytes",
        "pinned_bytes",
        "read_bytes",
        "slice_bytes",
        "used_bytes",
    )

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.used_bytes = 0
        self.overrun_bytes = bytes_max + OVERRUN_BYTES
        self.pinned_bytes = 0
        self.read_bytes = 0
        self.slice_bytes = SLICE_BYTES
        self.newest: tuple[str, str] | None = None
        self.loads: dict[Load, None] = {}
        self.loaded_bytes = 0

    @property
    def target_bytes(self) -> float:
        """The size at which an eviction pass stops."""
        return self.bytes_max * (1 - EVICTED_SHARE)

    @property
    def is_pinned_full(self) -> bool:
        """Whether watched documents take more memory than the node allows them."""
        return self.pinned_bytes > self.bytes_max + PINNED_EXCESS_BYTES

    def end_pass(self, pinned_bytes: int) -> None:
        """Record that a pass has evicted what it could. Only further growth makes another one urgent."""
        self.pinned_bytes = pinned_bytes
        self.loaded_bytes = 0
        self.overrun_bytes = max(self.bytes_max, self.used_bytes) + OVERRUN_BYTES
