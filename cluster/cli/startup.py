"""Keeps the garbage collector away from the modules that a command imports.

Imports create many objects and almost no garbage. The collector would visit them repeatedly while they load, and again at exit.

Invariant: the body of a command runs with the collector enabled.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager


class _Collector:
    """Whether this module has paused the collector. It has not if another program, such as a test, calls a command."""

    is_paused = False


@contextmanager
def deferring_collection() -> Iterator[None]:
    """Pause the collector until a command begins, or else until the end of the block."""
    gc.disable()
    _Collector.is_paused = True
    try:
        yield
    finally:
        resume_collection()


def resume_collection() -> None:
    """End the pause, and exempt the objects that exist by now from later collections."""
    if _Collector.is_paused:
        _Collector.is_paused = False
        gc.freeze()
        gc.enable()
