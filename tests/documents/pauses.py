"""Runs jobs in fibers that pause at pause points, without a node's timers."""

import sys
from contextlib import contextmanager

from cluster.documents.fibers import FIBERS, Paused, may_pause
from cluster.documents.meter import METER, PAUSE_NOW


@contextmanager
def pausing(is_due=lambda: True):
    """Pause fibers at each point at which `is_due` returns true."""

    def on_point():
        try:
            if may_pause(sys._getframe()) and is_due():
                FIBERS.pause()
        finally:
            METER.pause_below = PAUSE_NOW

    before = METER.on_point
    FIBERS.enabled, METER.on_point, METER.pause_below = True, on_point, PAUSE_NOW
    try:
        yield
    finally:
        for fiber in list(FIBERS.paused):
            FIBERS.cancel(fiber)
        FIBERS.enabled, METER.on_point, METER.pause_below = False, before, 0


def paused(function, *arguments):
    """Start a job, and return its fiber once it has paused."""
    try:
        FIBERS.run(function, *arguments)
    except Paused as pause:
        return pause.fiber
    raise AssertionError("the job did not pause")


def interleave(jobs):
    """Run the jobs, one slice of each in turn, and return their results."""
    results, waiting = {}, {}
    for at, job in enumerate(jobs):
        try:
            results[at] = FIBERS.run(job)
        except Paused as pause:
            waiting[at] = pause.fiber
    while waiting:
        for at, fiber in list(waiting.items()):
            if FIBERS.resume(fiber):
                results[at] = waiting.pop(at).outcome()
    return [results[at] for at in range(len(jobs))]
