"""A hook that keeps a node's paused work paused, so that a test can time an event without relying on a clock.

The test writes an order into the node's directory, and the node counts the runs that it holds in another file. A run is held
only while the node's loop turns. If the node blocks until the run ends, the run continues.
"""

import asyncio
import gc
import json
import resource
import sys
import time
from pathlib import Path

from cluster.documents.fibers import FIBERS, may_pause
from cluster.documents.meter import METER
from cluster.documents.runaways import Interrupt, is_authors
from cluster.node.watchdogs.gc_schedule import GcScheduler
from cluster.node.watchdogs.preemption import Preemption
from cluster.node.watchdogs.wasm_threads import WasmThreads
from cluster.shard.model.document import LiveDocument

ORDER = "order.txt"
HELD = "held.txt"
HOLD = "hold"
INTERRUPT = "interrupt"
"""Interrupts the paused runs, as the guard does with a runaway."""
RELEASE = ""
MEASURE = "measure"
"""Reports the memory once no work is paused."""
MEMORY = "memory.json"
SOURCE = "worker.py"
"""Other Python code, such as that of the system document, is never held."""
SLICES_PER_TURN_MAX = 20
IDLE_S = 0.002
"""Each held slice sleeps, because a node with paused work never does."""


def install():
    """A hook for `HookedLauncher`: obey the order at each pause of Python code, each long WebAssembly call and each load."""
    pause = Preemption.pause
    serve = WasmThreads._serve
    load = LiveDocument.load
    after_turn = GcScheduler.after_turn

    def pause_and_obey(preemption):
        pause(preemption)
        if _runs_source(sys._getframe()):
            _obey()

    def obey_and_serve(*arguments):
        _obey()
        return serve(*arguments)

    def load_and_obey(*arguments):
        live = load(*arguments)
        if may_pause(sys._getframe()):
            _obey()
        return live

    def collect_and_obey(*arguments):
        after_turn(*arguments)
        if _read(Path(ORDER)) == MEASURE and not FIBERS.paused:
            _write(Path(ORDER), RELEASE)
            _write(Path(MEMORY), json.dumps(_measure()))

    GcScheduler.after_turn = collect_and_obey
    Preemption.pause = pause_and_obey
    WasmThreads._serve = obey_and_serve
    LiveDocument.load = staticmethod(load_and_obey)


def give_order(directory, order):
    _write(directory / ORDER, order)


def count_held(directory):
    """Return the number of runs that a node has held so far."""
    return len(_read(directory / HELD))


def read_memory(directory):
    """Return a node's response to `MEASURE`, or None if it has not responded yet."""
    return json.loads(_read(directory / MEMORY) or "null")


def _measure():
    """Return the peak of resident memory, and the number of the worker's objects that no collection of the node can free."""
    METER.release()
    gc.collect()
    gc.unfreeze()
    leaked = sum(type(each).__name__ == "Move" for each in gc.get_objects())
    gc.freeze()
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return {"leaked": leaked, "peak_bytes": peak if sys.platform == "darwin" else peak << 10}


def _write(path, text):
    draft = path.with_suffix(".new")
    draft.write_text(text)
    draft.rename(path)


def _read(path):
    return path.read_text() if path.exists() else ""


def _runs_source(frame):
    while frame is not None and not (is_authors(frame) and frame.f_code.co_filename.endswith(SOURCE)):
        frame = frame.f_back
    return frame is not None


def _obey():
    fiber = FIBERS.current
    if _read(Path(ORDER)) == HOLD and not hasattr(fiber, "was_held"):
        fiber.was_held = True
        with open(HELD, "a") as held:
            held.write(".")
        _hold(fiber)
    if _read(Path(ORDER)) == INTERRUPT and METER.runs:
        METER.interrupt(Interrupt("time"))


def _hold(fiber):
    slices_in_turn = []
    while _read(Path(ORDER)) == HOLD and not fiber.cancelled and len(slices_in_turn) < SLICES_PER_TURN_MAX:
        slices_in_turn.append(None)
        asyncio.get_running_loop().call_soon(slices_in_turn.clear)
        time.sleep(IDLE_S)
        FIBERS.pause()
