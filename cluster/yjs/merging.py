"""Merges updates with pycrdt, but only if the result is the content that Yjs would have.

pycrdt changes some values when it encodes them, so it sees them only masked. It splits surrogate pairs differently from Yjs, so
it gets no update that splits one. It can also panic, crash, or loop while it holds the GIL, so it runs in child processes.
A child runs this module. It serves one merge at a time, and exits when its input is closed.
"""

from __future__ import annotations

import atexit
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

from cluster.yjs.encoding import ANY, EMBED, FORMAT, SUBDOCUMENT, TYPE, Outline, Reader, covers, merge_ranges

CPU_S: Final = 3.0
CPU_S_PER_BYTE: Final = 2e-5
"""A merge is limited in CPU time rather than in elapsed time, so that a busy machine never makes an update look unusable."""
MEMORY_BYTES_MAX: Final = 4 << 30
INTERRUPTIONS: Final = (-2, -9, -15)
"""The exit codes after SIGINT, SIGKILL and SIGTERM, which say nothing about the updates."""
MASKS: Final = {
    ANY: (b"\x77", "{}", b""),  # a string
    FORMAT: (b"", '"{}"', b""),
    EMBED: (b"", '"{}"', b""),
    TYPE: (b"\3", "{}", b""),  # the name of an XmlElement
    SUBDOCUMENT: (b"", "{}", b"\x76\0"),  # the ID of a subdocument without options
}
"""How each kind of value is replaced by one that holds its bytes in hexadecimal: a prefix, a string and a suffix."""

_idle: deque[Popen[bytes]] = deque()
if sys.platform != "win32":
    os.register_at_fork(after_in_child=_idle.clear)


def mask(kind: int, value: bytes) -> bytes:
    prefix, string, suffix = MASKS[kind]
    return prefix + pycrdt.write_message(string.format(value.hex()).encode()) + suffix


def unmask(kind: int, value: bytes) -> bytes:
    return bytes.fromhex(Reader(value.removeprefix(MASKS[kind][0])).string().strip('"'))


def merge_with_pycrdt(updates: Sequence[bytes], *, gc: bool = True) -> bytes:
    """Merge a snapshot and the updates that follow it, except malformed ones. Returns no bytes if pycrdt cannot."""
    child = _child()
    assert child.stdin is not None
    assert child.stdout is not None
    with suppress(BrokenPipeError, EOFError):
        _write(child.stdin, msgspec.msgpack.encode([CPU_S, updates, gc]))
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


def _merge_updates(updates: Sequence[bytes], gc: bool) -> bytes:
    outlines = [Outline(updates[0])]
    for update in updates[1:]:
        with suppress(ValueError):
            outlines.append(Outline(update))
    pairs = {pair for outline in outlines for pair in outline.pairs}
    if any(pairs & outline.cuts for outline in outlines):
        return b""

    masked = [outline.map_values(mask) for outline in outlines]
    doc: pycrdt.Doc[pycrdt.Text] = pycrdt.Doc(skip_gc=not gc)
    with doc.transaction():  # a single one, as in js/snapshot.js
        for update in masked:
            doc.apply_update(update)

    # `Doc.get_update` omits updates whose predecessors are missing, and `merge_updates` alone would keep deleted content.
    state = doc.get_state()
    merged = Outline(pycrdt.merge_updates(doc.get_update(), *(pycrdt.get_update(update, state) for update in masked)))
    pycrdt.Doc().apply_update(merged.data)  # `load` does the same, outside a child process

    inserted = merge_ranges(merged.inserted)
    deleted = merge_ranges(merged.deleted)
    is_complete = all(covers(inserted, outline.inserted) and covers(deleted, outline.deleted) for outline in outlines)
    return merged.map_values(unmask) if is_complete else b""


def _serve() -> None:
    if sys.platform == "linux":
        import resource

        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        with suppress(ValueError):  # the inherited limit is lower
            resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    while True:
        cpu_s, updates, gc = msgspec.msgpack.decode(request := _read(sys.stdin.buffer))
        if sys.platform != "win32":
            signal.setitimer(signal.ITIMER_PROF, cpu_s + CPU_S_PER_BYTE * len(request))  # SIGPROF ends the process
        try:
            merged = _merge_updates(updates, gc)
        except Exception:  # a panic is not an Exception, and ends the process
            merged = b""
        _write(sys.stdout.buffer, merged)


if __name__ == "__main__":
    _serve()
