"""Runs a function in a child process with limited CPU time and memory. Nothing else can interrupt a call such as `hash`."""

from __future__ import annotations

import faulthandler
import gc
import json
import os
import resource
import signal
import tempfile
import traceback
from collections import Counter
from collections.abc import Callable
from typing import Final

from chaos.checkers.violation import Violation

CPU_SECONDS_MAX: Final = 5.0
DATA_BYTES_MAX: Final = 2 << 30


def confined(function: Callable[[], Counter[str]]) -> Counter[str]:
    """Return the function's result. Raises Violation, with the child's stack, if it fails or reaches a limit."""
    with tempfile.TemporaryFile(buffering=0) as report:
        if (child := os.fork()) == 0:
            try:
                _set_limits(report.fileno())
                report.write(json.dumps(function()).encode())
                os._exit(0)
            except BaseException:
                report.write(traceback.format_exc().encode())
            finally:
                os._exit(1)
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        report.seek(0)
        if status:
            ending = "ran out of CPU time" if status == -signal.SIGPROF else f"exited with status {status}"
            raise Violation("metering", f"the program {ending}\n{report.read().decode()}")
        return Counter(json.load(report))


def _set_limits(report: int) -> None:
    gc.freeze()  # the parent's garbage must not be finalized twice
    soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
    if soft == resource.RLIM_INFINITY or soft > DATA_BYTES_MAX:
        resource.setrlimit(resource.RLIMIT_DATA, (DATA_BYTES_MAX, hard))
    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    faulthandler.register(signal.SIGPROF, report, all_threads=False, chain=True)
    signal.setitimer(signal.ITIMER_PROF, CPU_SECONDS_MAX)
