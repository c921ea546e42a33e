"""Returns freed memory to the operating system.

glibc keeps freed memory in the arena of the thread that allocated it, unless it lies at the very end. A node that handles
buffers of several megabytes in several threads would stay at the sum of the peaks of all its arenas. Other C libraries return
such memory by themselves.
"""

from __future__ import annotations

import ctypes
from typing import Final

_trim: Final = getattr(ctypes.CDLL(None), "malloc_trim", None)


def release_free_memory() -> None:
    """Release the free pages of all arenas."""
    if _trim is not None:
        _trim(ctypes.c_size_t(0))
