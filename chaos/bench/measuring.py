"""Utilities that the benchmarks share: CPU times, percentiles, machine details, and load generator subprocesses.

A benchmark is a coroutine `bench_NAME(folder, say, **options)`. It receives an empty directory and returns the value that
`--json` prints. Its options, their defaults and its output table are in `cluster/cli/bench/commands.py`.
"""

from __future__ import annotations

import json
import math
import os
import platform
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final, TypeVar

import psutil
import uvloop

LOAD_TIMEOUT_S: Final = 180

J = TypeVar("J")

ProgressCallback = Callable[[str], None]
"""Reports progress, one line at a time."""


class RunFailed(Exception):
    """An error for an invalid benchmark run: the load failed, or the servers' state does not match the requests sent."""


def machine() -> dict[str, Any]:
    """Describe the machine that runs the benchmark."""
    return {"cores": os.cpu_count(), "machine": platform.machine(), "python": platform.python_version()}


def cpu_s(*processes: psutil.Process) -> float:
    """The CPU time of processes so far, user and system."""
    return sum(sum(process.cpu_times()[:2]) for process in processes)


def exact_cpu_s(*pids: int) -> float:
    """Like `cpu_s`, which counts in ticks of 10 ms, but exact where the system has a clock for each process."""
    if sys.platform != "linux":
        return cpu_s(*map(psutil.Process, pids))
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)  # the ID that clock_getcpuclockid returns


def cpu_of(processes: Mapping[str, psutil.Process]) -> dict[str, float]:
    """Return the CPU time of each process, by name."""
    return {name: cpu_s(process) for name, process in processes.items()}


def percentile(ascending: list[float], percent: float) -> float:
    """Nearest-rank percentile of a sorted, non-empty list."""
    assert ascending
    rank = max(1, math.ceil(percent / 100 * len(ascending)))
    return ascending[rank - 1]


def pauses(name: str, times_ms: list[float]) -> dict[str, Any]:
    """Summarize durations by median, minimum and maximum, and list them all under the key `name`."""
    return {
        "p50_ms": round(statistics.median(times_ms), 1),
        "max_ms": round(max(times_ms), 1),
        "min_ms": round(min(times_ms), 1),
        name: [round(each, 1) for each in times_ms],
    }


def generate(job: Any, timeout_s: float = LOAD_TIMEOUT_S) -> dict[str, Any]:
    """Run a load generator as a subprocess and return its report. Raises RunFailed.

    job: a dataclass instance. The module that defines it is the generator, and must call `do_job` when run.
    """
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[2])}
    command, given = [sys.executable, "-m", type(job).__module__], json.dumps(asdict(job))
    done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=timeout_s, env=environment, check=False)
    if done.returncode != 0:
        raise RunFailed(f"the load process exited with {done.returncode}: {done.stderr.strip()[-600:]}")
    report: dict[str, Any] = json.loads(done.stdout)
    return report


def do_job(kind: type[J], run: Callable[[J], Coroutine[Any, Any, Any]]) -> None:
    """Run the main function of a load generator: read a job as JSON from stdin, run it, and print its report as JSON."""
    job = kind(**json.load(sys.stdin))
    json.dump(asdict(uvloop.run(run(job))), sys.stdout)
