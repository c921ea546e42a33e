"""Measures a node's turns from inside its process. Only the benchmark's nodes load this module.

A timer on the event loop reads the thread's CPU clock. Whatever runs between two ticks counts as one turn, including garbage
collections and callbacks outside the node core. The result exceeds the longest iteration of the loop by about TICK_S at most.
"""

from __future__ import annotations

import asyncio
import heapq
import json
import signal
import time
from collections import Counter
from itertools import islice
from pathlib import Path
from traceback import walk_stack
from types import FrameType
from typing import Any, Final

TICK_S: Final = 0.002
SAMPLE_S: Final = 0.005
"""While a tick is overdue, the stack is sampled at this interval."""
TURNS_KEPT: Final = 10
FRAMES_KEPT: Final = 12
REPORT_SIGNAL: Final = signal.SIGUSR1
REPORT_FILE: Final = "turns.json"


class TurnRecorder:
    """The longest turns of a thread, each with the stack that used most of its time. Times are readings of its CPU clock."""

    def __init__(self, now_ns: int) -> None:
        self._began_ns = self._sampled_ns = now_ns
        self._stacks: Counter[tuple[str, ...]] = Counter()
        self._longest: list[tuple[int, tuple[str, ...]]] = []

    def sample(self, now_ns: int, stack: tuple[str, ...]) -> None:
        """Attribute the time since the last sample to a stack. A native call is sampled only once, however long it takes."""
        self._stacks[stack] += now_ns - self._sampled_ns
        self._sampled_ns = now_ns

    def tick(self, now_ns: int) -> None:
        """End a turn, and begin the next."""
        stacks, self._stacks = self._stacks, Counter()
        heapq.heappush(self._longest, (now_ns - self._began_ns, max(stacks, key=stacks.__getitem__, default=())))
        if len(self._longest) > TURNS_KEPT:
            heapq.heappop(self._longest)
        self._began_ns = self._sampled_ns = now_ns

    def take(self) -> list[dict[str, Any]]:
        """Return the longest turns since the last call, longest first."""
        longest, self._longest = sorted(self._longest, reverse=True), []
        return [{"cpu_ms": round(took_ns / 1e6, 1), "stack": stack} for took_ns, stack in longest]


def install() -> None:
    """Make this process's node record its turns, and write them to REPORT_FILE on each REPORT_SIGNAL."""
    from cluster.node.node import Node

    start = Node.start

    async def start_probed(self: Node) -> None:
        _record_turns(asyncio.get_running_loop())
        await start(self)

    Node.start = start_probed  # type: ignore[method-assign]


def _record_turns(loop: asyncio.AbstractEventLoop) -> None:
    recorder = TurnRecorder(time.thread_time_ns())

    def tick() -> None:
        signal.setitimer(signal.ITIMER_REAL, TICK_S + SAMPLE_S)
        recorder.tick(time.thread_time_ns())
        loop.call_later(TICK_S, tick)

    def sample(_: int, frame: FrameType | None) -> None:
        frames = islice(walk_stack(frame), FRAMES_KEPT)
        recorder.sample(time.thread_time_ns(), tuple(each.f_code.co_qualname for each, _ in frames))
        signal.setitimer(signal.ITIMER_REAL, SAMPLE_S)  # a periodic timer would interrupt this handler

    def report() -> None:
        recorder.tick(time.thread_time_ns())
        partial = Path(f"{REPORT_FILE}.partial")
        partial.write_text(json.dumps(recorder.take()))
        partial.replace(REPORT_FILE)

    signal.signal(signal.SIGALRM, sample)
    signal.siginterrupt(signal.SIGALRM, False)  # any thread can receive the signal, and libraries do not expect EINTR
    loop.add_signal_handler(REPORT_SIGNAL, report)
    tick()
