"""The budget of one slice of a task that may visit many documents.

Invariant: a slice pays for what it attempts. A document that fails to load, or turns out to need nothing, counts like any
other. The first row always fits, so every slice makes progress.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

ROWS_MAX: Final = 256
BYTES_MAX: Final = 512 * 1024
"""The limits of a slice. Either takes 10 to 20 ms."""


class SliceBudget:
    """The rows that a slice may still visit, and the bytes that it may still read.

    read_bytes: returns a counter of the bytes read, which never decreases.
    shares: the number of requests that divide the slice evenly. This is the budget of one.
    """

    __slots__ = ("_end_bytes", "_read_bytes", "_rows_left")

    def __init__(self, read_bytes: Callable[[], int], shares: int = 1) -> None:
        self._read_bytes = read_bytes
        self._end_bytes = read_bytes() + max(1, BYTES_MAX // shares)
        self._rows_left = max(1, ROWS_MAX // shares)

    @property
    def is_spent(self) -> bool:
        """Whether the remaining work must wait for the next slice."""
        return not self._rows_left or self._read_bytes() >= self._end_bytes

    def take_row(self) -> bool:
        """Pay for a row before visiting it. Return False if the budget is spent."""
        if self.is_spent:
            return False
        self._rows_left -= 1
        return True
