"""Errors for runaways: author code that the node interrupts for using too much CPU time or memory, regardless of its steps.

Time and memory usage differ between replicas, so a runaway is never an outcome. A runaway command is parked until an entry in
the shard's log aborts or retries it (`cluster.shard.faults.parking`). A runaway read fails only on this node.
"""

from __future__ import annotations

import linecache
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import PurePosixPath
from traceback import clear_frames
from types import FrameType
from typing import Final

from cluster.documents.meter import METER, Fault
from cluster.errors import ApplyHalted

FAULTS: Final = (MemoryError, RecursionError, SystemError, Fault)
"""The nondeterministic exceptions, which must never become an outcome."""


class Interrupt(Fault):
    """The exception that the node's guard (a watchdog) raises inside author code that uses too much time or memory.

    limit: `time` or `memory`.
    """

    def __init__(self, limit: str) -> None:
        super().__init__(f"interrupted at the {limit} limit")
        self.limit = limit


class Runaway(ApplyHalted):
    """Author code exceeded a resource limit of this node. Clients never receive this error.

    limit: `time`, `memory`, `recursion`, or `crash` if the code crashed the process.
    where: the location in the author's code, as `file.py:12`, or empty if unknown.
    diagnostic: the source line and the cause, for operators.
    """

    reason = ApplyHalted.reason

    def __init__(self, limit: str, where: str = "", source: str = "") -> None:
        what = "crashed the process" if limit == "crash" else f"exceeded the node's {limit} limit"
        super().__init__(f"the document's code {what}{f' at {where}' if where else ''}")
        self.limit = limit
        self.where = where
        self.source = source
        self.diagnostic = (
            f"  {where}\n    {source}\nBudgetExceeded: {self.message}" if source else f"BudgetExceeded: {self.message}"
        )


def is_authors(frame: FrameType) -> bool:
    """Whether a frame runs the author's code."""
    return "@meter" in frame.f_builtins


def runs_authors_code(frame: FrameType | None) -> bool:
    """Whether any frame of a stack runs the author's code. frame: its innermost frame."""
    while frame is not None and not is_authors(frame):
        frame = frame.f_back
    return frame is not None


def halt_for(fault: BaseException, what: str) -> ApplyHalted:
    """Convert one of `FAULTS` to a Runaway, or to ApplyHalted if the interpreter or the engine is at fault.

    what: identifies the running code in the error message.
    """
    first = METER.fault or fault
    if isinstance(first, Interrupt):
        limit = first.limit
    elif isinstance(first, MemoryError | RecursionError):
        limit = "memory" if isinstance(first, MemoryError) else "recursion"
    else:
        return ApplyHalted(f"{what}: {type(fault).__name__}: {fault}")

    filename = ""
    line = 0
    traceback = first.__traceback__
    while traceback is not None:
        if is_authors(traceback.tb_frame):
            filename = traceback.tb_frame.f_code.co_filename
            line = traceback.tb_lineno or 0
        traceback = traceback.tb_next

    clear_frames(first.__traceback__)  # their locals may hold most of the node's memory
    where = f"{PurePosixPath(filename).name}:{line}" if filename else ""
    return Runaway(limit, where, linecache.getline(filename, line).strip())


@contextmanager
def unguarded() -> Iterator[None]:
    """Disable the guard for author code that must finish on every replica, such as the modules of a deployed bundle."""
    patience = METER.patience
    METER.patience = 0.0
    try:
        yield
    finally:
        METER.patience = patience
