"""The sizes of the reads with which a time slice works through the log."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

FIRST_READ_BYTES: Final = 4 * 1024


def read_sizes(bytes_max: int) -> Iterator[int]:
    """Yield the limit for each read of one slice. It doubles, so the slice reads at most about twice as much as it uses.

    The next slice reads the unused entries again. A large first read could take the whole slice, leaving no time to use them.
    """
    size = FIRST_READ_BYTES
    while size < bytes_max:
        yield size
        size *= 2
    while True:
        yield bytes_max
