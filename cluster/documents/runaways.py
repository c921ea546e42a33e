"""Runaways: author code that the node has interrupted because of CPU time or memory, whatever steps it was charged.

Time and memory differ between replicas, so a runaway is never an outcome. A command is parked until the shard's log decides
about it (`cluster.shard.parking`). A read fails on this node alone.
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
"""The exceptions that are no result of the author's code."""


class Interrupt(Fault):
    """Raised by the node's guard inside the author's code. limit: `time` or `memory`."""

    def __init__(self, limit: str) -> None:
        super().__init__(f"interrupted at the limit of {limit}")
        self.limit = limit


class Runaway(ApplyHalted):
    """Author code has exceeded a limit of this machine. Clients never receive this error.

    limit: `time`, `memory`, `recursion`, or `crash` if it ended the process. where: the author's line, as `file.py:12`; empty
    if it is unknown. told: that line and the cause, for operators.
    """

    reason = ApplyHalted.reason

    def __init__(self, limit: str, where: str = "", source: str = "") -> None:
        what = "ended the process" if limit == "crash" else f"exceeded the node's limit of {limit}"
        super().__init__(f"the document's code {what}{f' at {where}' if where else ''}")
        self.limit = limit
        self.where = where
        self.source = source
        self.told = f"  {where}\n    {source}\nBudgetExceeded: {self.message}" if source else f"BudgetExceeded: {self.message}"


def is_authors(frame: FrameType) -> bool:
    """Whether a frame runs the author's code."""
    return "@meter" in frame.f_builtins


def halt_for(fault: BaseException, what: str) -> ApplyHalted:
    """The error for one of `FAULTS`: a Runaway, unless the interpreter or the engine is at fault. what: names the code."""
    first = METER.fault or fault
    if isinstance(first, Interrupt):
        limit = first.limit
    elif isinstance(first, MemoryError | RecursionError):
        limit = "memory" if isinstance(first, MemoryError) else "recursion"
    else:
        return ApplyHalted(f"{what}: {type(fault).__name__}: {fault}")
    filename, line, traceback = "", 0, first.__traceback__
    while traceback is not None:
        if is_authors(traceback.tb_frame):
            filename, line = traceback.tb_frame.f_code.co_filename, traceback.tb_lineno or 0
        traceback = traceback.tb_next
    clear_frames(first.__traceback__)  # their variables may hold most of the node's memory
    where = f"{PurePosixPath(filename).name}:{line}" if filename else ""
    return Runaway(limit, where, linecache.getline(filename, line).strip())


@contextmanager
def unguarded() -> Iterator[None]:
    """Run author code that must finish on every replica, such as the modules of a deployed bundle."""
    patience, METER.patience = METER.patience, 0.0
    try:
        yield
    finally:
        METER.patience = patience
