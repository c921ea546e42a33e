"""Merges untrusted updates in child processes, because pycrdt can panic, crash, or loop while it holds the GIL.

A child runs this module. It serves one merge at a time, and exits when its input is closed.
"""

from __future__ import annotations

import asyncio
import atexit
import logging
import os
import signal
import sys
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from subprocess import DEVNULL, PIPE, Popen
from typing import IO, Final

import msgspec
import pycrdt

from cluster.yjs.encoding import is_well_formed

CPU_S: Final = 3.0
CPU_S_PER_BYTE: Final = 1e-5
"""A merge is limited in CPU time rather than in elapsed time, so that a busy machine never makes an update look invalid."""
MEMORY_BYTES_MAX: Final = 4 << 30
INTERRUPTIONS: Final = (-2, -9, -15)
"""The exit codes after SIGINT, SIGKILL and SIGTERM, which say nothing about the updates."""

_log = logging.getLogger(__name__)
_idle: deque[Popen[bytes]] = deque()
if sys.platform != "win32":
    os.register_at_fork(after_in_child=_idle.clear)


async def merge(snapshot: bytes, updates: Sequence[bytes]) -> bytes:
    """Return a snapshot that includes the valid updates, and no deleted content. Raises OSError if a child process fails."""
    return await asyncio.to_thread(_bisect, snapshot, updates) if updates else snapshot


def _bisect(snapshot: bytes, updates: Sequence[bytes]) -> bytes:
    if merged := _attempt(snapshot, updates):
        return merged
    if not _attempt(snapshot, []):
        raise ChildProcessError("pycrdt cannot load the document's snapshot")
    if len(updates) == 1:
        _log.warning("skipped an update of %d bytes that pycrdt cannot apply", len(updates[0]))
        return snapshot
    half = len(updates) // 2
    return _bisect(_bisect(snapshot, updates[:half]), updates[half:])


def _attempt(snapshot: bytes, updates: Sequence[bytes]) -> bytes:
    """Merge in a child process. The result is empty if pycrdt fails."""
    child = _child()
    assert child.stdin is not None
    assert child.stdout is not None
    with suppress(BrokenPipeError, EOFError):
        _write(child.stdin, msgspec.msgpack.encode([CPU_S, snapshot, updates]))
        merged = _read(child.stdout)
        _idle.append(child)
        return merged
    child.communicate()
    if child.returncode in INTERRUPTIONS:
        raise ChildProcessError("the process that merges updates was killed")
    return b""


def _child() -> Popen[bytes]:
    with suppress(IndexError):
        while (child := _idle.pop()).poll() is not None:
            child.communicate()
        return child
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    return Popen([sys.executable, "-P", "-m", __name__], stdin=PIPE, stdout=PIPE, stderr=DEVNULL, env=environment)


@atexit.register
def stop_children() -> None:
    """End the idle child processes."""
    while _idle:
        with _idle.pop() as child:
            child.kill()


def _write(pipe: IO[bytes], data: bytes) -> None:
    pipe.write(len(data).to_bytes(8) + data)
    pipe.flush()


def _read(pipe: IO[bytes]) -> bytes:
    header = pipe.read(8)
    data = pipe.read(size := int.from_bytes(header))
    if len(header) + len(data) < 8 + size:
        raise EOFError
    return data


def _merged(snapshot: bytes, updates: Sequence[bytes]) -> bytes:
    updates = [snapshot, *filter(is_well_formed, updates)]
    doc: pycrdt.Doc[pycrdt.Text] = pycrdt.Doc()
    for update in updates:
        doc.apply_update(update)
    # `Doc.get_update` omits updates whose predecessors are missing, and `merge_updates` alone would keep deleted content.
    state = doc.get_state()
    merged = pycrdt.merge_updates(doc.get_update(), *(pycrdt.get_update(update, state) for update in updates))
    pycrdt.Doc().apply_update(merged)  # readers do the same, outside a child process
    return merged


def _serve() -> None:
    if sys.platform == "linux":
        import resource

        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        with suppress(ValueError):  # the inherited limit is lower
            resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    while True:
        cpu_s, snapshot, updates = msgspec.msgpack.decode(request := _read(sys.stdin.buffer))
        if sys.platform != "win32":
            signal.setitimer(signal.ITIMER_PROF, cpu_s + CPU_S_PER_BYTE * len(request))  # SIGPROF ends the process
        try:
            merged = _merged(snapshot, updates)
        except Exception:  # a panic is not an Exception, and ends the process
            merged = b""
        _write(sys.stdout.buffer, merged)


if __name__ == "__main__":
    _serve()
