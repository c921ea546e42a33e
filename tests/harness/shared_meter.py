"""Detects a `moot` command that runs document code on a thread, beside a node in the same process.

A process has one meter, so the two corrupt each other's runs, but only when they happen to overlap.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

from cluster.documents.meter import Meter

_nodes = 0


@contextmanager
def meter_reserved() -> Iterator[None]:
    """Reserve the meter for a node in this process."""
    global _nodes
    _nodes += 1
    try:
        yield
    finally:
        _nodes -= 1


@contextmanager
def meter_left_to_nodes() -> Iterator[None]:
    """Fail if this thread runs document code while the meter is reserved."""
    if not _nodes:
        yield
        return

    thread = threading.current_thread()
    begin = Meter.begin
    shared = False

    def observed(*arguments: Any, **named: Any) -> None:
        nonlocal shared
        shared = shared or threading.current_thread() is thread
        begin(*arguments, **named)

    with patch.object(Meter, "begin", observed):
        yield
    assert not shared, "the command shared the meter with a node in this process: run it with called_apart"
