"""Reserves part of the process's file descriptors for its own work, so that accepted connections cannot use them.

Otherwise clients could exhaust the descriptors, and the process would exit when it fails to open a log or table file.

Invariant: the operating system allocates the lowest free descriptor. Rejecting connections with the highest descriptors
therefore keeps that many free, even after a burst of thousands of accepts.
"""

from __future__ import annotations

import asyncio
import os
import resource
from typing import Final

KEPT_SHARE: Final = 4
"""A quarter of the descriptors is reserved.

The storage engine may keep that many table files open, and opens them gradually.
"""
KEPT_MIN: Final = 16


def limit() -> int:
    """The process's limit on open files."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return 1 << 20 if soft == resource.RLIM_INFINITY else soft


def reserve_size(files: int) -> int:
    """The number of reserved descriptors, given the limit `files`."""
    return max(KEPT_MIN, files // KEPT_SHARE)


def first_spare(files: int) -> int:
    """The lowest reserved descriptor, given the limit `files`."""
    return files - reserve_size(files)


def is_spare(number: int) -> bool:
    """Whether a descriptor is in the reserved range."""
    return number >= first_spare(limit())


def must_refuse(transport: asyncio.BaseTransport) -> bool:
    """Whether a newly accepted connection uses a reserved descriptor."""
    accepted = transport.get_extra_info("socket")
    return accepted is not None and is_spare(accepted.fileno())


def are_short() -> bool:
    """Whether only reserved descriptors are left, so that new connections are rejected."""
    try:
        lowest = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return True
    os.close(lowest)
    return is_spare(lowest)
