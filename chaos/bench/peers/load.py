"""Applies a closed-loop load to one system, and verifies that its counter returned each value exactly once."""

from __future__ import annotations

import asyncio
import gc
import sys
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

import psutil

from chaos.bench.measuring import percentile
from chaos.bench.peers.callers import Call

WARM_UP_S: Final = 0.3
ANSWER_TIMEOUT_S: Final = 300.0
"""A slow system needs a minute for 256 orders on a busy machine."""
CLICKS: Final = "clicks"
PAUSE_S: Final = 0.04
"""The think time between requests at the `clicks` level."""


class WrongValues(Exception):
    """An error for a benchmarked counter that skipped or repeated a value."""


@dataclass(frozen=True, slots=True)
class Level:
    """A load level: the number of concurrent clients, and each client's think time after a response."""

    name: str
    in_flight: int
    pause_s: float = 0.0

    @classmethod
    def parse(cls, text: str) -> Level:
        """Parse a positive integer or `clicks`. Raises ValueError."""
        if text == CLICKS:
            return cls(text, 1, PAUSE_S)
        if not (text.isascii() and text.isdecimal() and int(text)):
            raise ValueError(f"{text!r} is neither a number of requests nor `{CLICKS}`")
        return cls(text, int(text))


@dataclass(frozen=True, slots=True)
class Load:
    """The throughput and latency of one load run. `cpu_us` is the CPU time per response, over all of the system's processes."""

    per_s: float
    p50_ms: float
    p99_ms: float
    cpu_us: float


async def load(calls: Sequence[Call], pids: Sequence[int], seconds: float, pause_s: float = 0.0) -> tuple[Load, list[Any]]:
    """Run all callers in a closed loop for `seconds`, or until the first response if the system is slower than that.

    Returns the measurement and all responses, including those outside the measured period. `pids` lists the system's processes.
    Propagates the errors of calls, and raises TimeoutError if a response does not arrive.
    """
    clock = time.perf_counter
    answers: list[Any] = []
    times: list[float] = []
    full, answered = asyncio.Event(), asyncio.Event()
    measuring = stopped = False

    async def send(call: Call) -> None:
        while not stopped:
            began_s = clock()
            answers.append(await call())
            if len(answers) == len(calls):
                full.set()
            if measuring:
                times.append(1000 * (clock() - began_s))
                answered.set()
            if pause_s:
                await asyncio.sleep(pause_s)

    try:
        async with asyncio.timeout(seconds + ANSWER_TIMEOUT_S), asyncio.TaskGroup() as callers:
            for call in calls:
                callers.create_task(send(call))
            await asyncio.sleep(WARM_UP_S)
            await full.wait()  # a slow system's first responses are unrepresentative, because its queue is not full yet
            gc.collect()
            gc.disable()
            cpu_s, began_s = precise_cpu_s(pids), clock()
            measuring = True
            await asyncio.sleep(seconds)
            await answered.wait()
            measuring = False
            wall_s, cpu_s = clock() - began_s, precise_cpu_s(pids) - cpu_s
            stopped = True
    except ExceptionGroup as failed:
        raise failed.exceptions[0] from None
    finally:
        gc.enable()
    times.sort()
    return Load(len(times) / wall_s, percentile(times, 50), percentile(times, 99), 1e6 * cpu_s / len(times)), answers


def precise_cpu_s(pids: Iterable[int]) -> float:
    """CPU time of processes, user and system, with that of threads that have ended."""
    if sys.platform == "linux":  # use CPU clock IDs as in clock_getcpuclockid(3), because /proc has only 10 ms resolution
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)
    return sum(sum(psutil.Process(pid).cpu_times()[:2]) for pid in pids)


def check_values(values: Iterable[int], last: int | None) -> int:
    """Check that the counter values continue from `last` without gaps or duplicates. Returns the highest value.

    Raises WrongValues.
    """
    ascending = sorted(values)
    expected = ascending[0] if last is None else last + 1
    for value in ascending:
        if value != expected:
            raise WrongValues(f"the counter gave {value} twice" if value < expected else f"the counter skipped {expected}")
        expected += 1
    return expected - 1
