"""Runs a function while garbage collections unload modules, as they do when they free unused bundles."""

from __future__ import annotations

import gc
import sys
from types import ModuleType

ALLOCATIONS = 10
"""The number of a function's first allocations at which a collection is tried."""
FREE_DICTS_MAX = 80
"""Python reuses this many dictionaries. Only the allocation of a further one can start a collection."""


def results_while_unloading(function):
    """Call a function several times, each time with a collection at a later allocation, and return the results."""
    return [_call(function, allocations) for allocations in range(ALLOCATIONS)]


def _call(function, allocations):
    def unload(phase, info):
        sys.modules.pop("unused_bundle", None)

    gc.collect(0)
    thresholds = gc.get_threshold()
    held = [{} for _ in range(2 * FREE_DICTS_MAX)]
    gc.callbacks.append(unload)
    sys.modules["unused_bundle"] = ModuleType("unused_bundle")
    gc.set_threshold(gc.get_count()[0] + allocations)
    try:
        return function()
    finally:
        gc.set_threshold(*thresholds)
        gc.callbacks.remove(unload)
        sys.modules.pop("unused_bundle", None)
        held.clear()
