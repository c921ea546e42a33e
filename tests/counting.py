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


def _instruction_counter() -> tuple[Callable[..., Any], Callable[[], int]]:
    """Return a trace function for the frames of one function, and a function that returns its count."""
    total = 0

    def trace(frame: FrameType, event: str, argument: object) -> Any:
        nonlocal total
        if event == "opcode":
            total += 1
        return trace

    return trace, lambda: total


@contextmanager
def counted_instructions() -> Iterator[Counter[CodeType]]:
    """Count the bytecode instructions of the functions that this thread calls within the block. They are known after it."""
    counts: Counter[CodeType] = Counter()
    counters: dict[int, tuple[CodeType, Callable[..., Any], Callable[[], int]]] = {}  # hashing a code object is slow

    def trace(frame: FrameType, event: str, argument: object) -> Any:
        code = frame.f_code
        if id(code) not in counters:
            counters[id(code)] = (code, *_instruction_counter())
        frame.f_trace = counters[id(code)][1]  # Python 3.13 reports instructions only for a frame that is already traced
        frame.f_trace_lines, frame.f_trace_opcodes = False, True
        return frame.f_trace

    sys._getframe().f_trace_opcodes = True  # Python 3.12 reports them only if a frame asked before tracing began
    outer = sys.gettrace()
    with without_collections():
        sys.settrace(trace)
        try:
            yield counts
        finally:
            sys.settrace(outer)
            for code, _, total in counters.values():
                counts[code] += total()
