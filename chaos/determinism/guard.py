"""Makes real clocks, sockets, threads and global randomness raise during a simulation, because they would break replay.

Linters keep them out of the deterministic layers, and this guard catches what the linters miss. Other threads of the process,
such as a progress bar, are not affected.
"""

from __future__ import annotations

import logging
import os
import random
import secrets
import socket
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

AMBIENT: tuple[tuple[Any, str], ...] = (
    *(
        (time, name)
        for name in (
            "time",
            "time_ns",
            "clock_gettime",
            "monotonic",
            "monotonic_ns",
            "perf_counter",
            "perf_counter_ns",
            "sleep",
        )
    ),
    *(
        (random, name)
        for name in ("random", "randint", "randrange", "choice", "choices", "sample", "shuffle", "uniform", "getrandbits")
    ),
    (random, "randbytes"),
    (random, "seed"),
    (os, "urandom"),
    (secrets, "token_bytes"),
    (uuid, "uuid1"),
    (uuid, "uuid4"),
    (socket, "socket"),
    (socket, "create_connection"),
    (threading.Thread, "start"),
)
"""What is forbidden: (module or class, name)."""

_EXEMPT: set[int] = set()
"""The threads that are inside `unsealed`."""


class AmbientAccess(BaseException):
    """The error raised when simulated code uses a real clock, a socket, a thread or global randomness.

    It is a BaseException, so that no exception handler swallows it.

    what: the forbidden function, for example time.monotonic.
    """

    def __init__(self, what: str) -> None:
        super().__init__(f"{what} was used inside a simulation")
        self.what = what


@contextmanager
def sealed() -> Iterator[None]:
    """Forbid AMBIENT to this thread. Logging is off as well, because every log record reads the clock."""
    owner = threading.get_ident()
    kept = [(place, name, getattr(place, name)) for place, name in AMBIENT]

    def forbid(name: str, original: Callable[..., Any]) -> Callable[..., Any]:
        def raising(*arguments: Any, **options: Any) -> Any:
            if threading.get_ident() != owner or owner in _EXEMPT:
                return original(*arguments, **options)
            raise AmbientAccess(name)

        return raising

    for place, name, original in kept:
        setattr(place, name, forbid(f"{getattr(place, '__name__', place)}.{name}", original))
    disabled = logging.root.manager.disable
    logging.disable()
    try:
        yield
    finally:
        logging.disable(disabled)
        for place, name, original in kept:
            setattr(place, name, original)


@contextmanager
def unsealed() -> Iterator[None]:
    """Allow AMBIENT to this thread again, for code that only observes a simulation."""
    thread = threading.get_ident()
    _EXEMPT.add(thread)
    try:
        yield
    finally:
        _EXEMPT.discard(thread)
