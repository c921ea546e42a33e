"""Helpers that measure the cost of code in executed lines or instructions instead of time."""

from __future__ import annotations

import gc
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import CodeType, FrameType
from typing import Any


@contextmanager
def without_collections() -> Iterator[None]:
    """Suspend garbage collection, whose callbacks and finalizers would run the code of earlier tests during a count."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@without_collections()
def count_lines(call: Callable[[], object]) -> int:
    """How many lines of Python a call runs."""
    lines = 0

    def trace(frame: FrameType, event: str, argument: object) -> Any:
        nonlocal lines
        lines += event == "line"
        return trace

    outer = sys.gettrace()
    sys.settrace(trace)
    try:
        call()
    finally:
        sys.settrace(outer)
    return lines


@contextmanager
def counted_instructions() -> Iterator[Counter[CodeType]]:
    """Count the bytecode instructions of the functions that this thread calls within the block."""
    counts: Counter[CodeType] = Counter()

    def trace(frame: FrameType, event: str, argument: object) -> Any:
        if event == "call":
            frame.f_trace = trace  # Python 3.13 reports instructions only for a frame that is already traced
            frame.f_trace_lines, frame.f_trace_opcodes = False, True
        elif event == "opcode":
            counts[frame.f_code] += 1
        return trace

    sys._getframe().f_trace_opcodes = True  # Python 3.12 reports them only if a frame asked before tracing began
    outer = sys.gettrace()
    with without_collections():
        sys.settrace(trace)
        try:
            yield counts
        finally:
            sys.settrace(outer)
