"""The budget that bounds one slice of a background scan."""

from __future__ import annotations

from cluster.shard.storage.engine import Batch


class ScanBudget:
    """The rows that a slice may still read or add to `batch`, and the bytes that it may still read.

    Work is charged after it is done, so a slice makes progress even if one row exceeds the budget.
    """

    __slots__ = ("_batch", "_bytes", "_rows")

    def __init__(self, batch: Batch, rows: int, size: int) -> None:
        self._batch = batch
        self._rows = rows + len(batch.operations)
        self._bytes = size

    def charge(self, size: int) -> None:
        """Count one read, even if it found nothing."""
        self._rows -= 1
        self._bytes -= size

    @property
    def is_spent(self) -> bool:
        """Whether the slice must end."""
        return self._bytes <= 0 or self._rows <= len(self._batch.operations)
