"""A pytest plugin that runs the whole session in one chunk of the interpreter's stack.

CPython keeps frames in chunks of 16 KiB, and unmaps a chunk as soon as its first frame returns. Under pytest's own frames, the
inner loops of many tests straddle the end of the first chunk, where every call costs two system calls and a page fault.
"""

from __future__ import annotations

import sys
from collections.abc import Callable

import pytest

SLOTS = (1 << 16) + 1
"""The size of a frame that takes just over 512 KiB. It gets a chunk of 1 MiB, and its callees use the other half."""


def in_large_chunk(function: Callable[[], int]) -> int:
    return function()


in_large_chunk.__code__ = in_large_chunk.__code__.replace(co_stacksize=SLOTS)


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> int:
    """Call the other plugins. A hook wrapper would not do, because a generator's frame is not on the stack."""
    others = config.pluginmanager.subset_hook_caller("pytest_cmdline_main", [sys.modules[__name__]])
    return in_large_chunk(lambda: others(config=config))
