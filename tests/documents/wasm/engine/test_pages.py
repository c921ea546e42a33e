"""Tests the self-check of the dirty page tracker."""

from __future__ import annotations

import ctypes
import mmap
import os
from pathlib import Path

from cluster.documents.wasm.engine.pages import PAGE, pages_are_known

PRESENT, FILE_BACKED = 1 << 63, 1 << 61


def kernel_reports_writes(path: Path) -> bool:
    """Whether the pagemap distinguishes a page that was read from one that was written."""
    path.write_bytes(bytes(2 * PAGE))
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) as memory:
        memory[PAGE] = memory[0] + 1
        first = ctypes.addressof(ctypes.c_char.from_buffer(memory)) // PAGE
        try:
            with Path("/proc/self/pagemap").open("rb") as pagemap:
                entries = memoryview(os.pread(pagemap.fileno(), 16, 8 * first)).cast("Q")
        except OSError:
            return False
    return [entry & (PRESENT | FILE_BACKED) for entry in entries] == [PRESENT | FILE_BACKED, PRESENT]


def test_only_the_kernel_can_fail_the_self_check(tmp_path: Path) -> None:
    """The tests of reused instances are skipped if the self-check fails, so a bug in the tracker would disable them all."""
    assert pages_are_known() or not kernel_reports_writes(tmp_path / "pages")
