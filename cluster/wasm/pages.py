"""Makes a memory again what it was: finds the pages that were written, and writes back what was in them.

The kernel tells which: a written page is present or swapped out, and belongs to no file. What nobody has written is a part of
the module's file, or zeros, and the kernel gives it again when the page is discarded. So only written pages are copied.

The first write to a page is a page fault. So the kernel is asked only if this thread had one since it was asked last.
"""

from __future__ import annotations

import ctypes
import functools
import mmap
import os
import threading
from typing import Final

PAGES_MAX: Final = 1024
"""Written pages of a memory that began without many. With more, a new instance is as fast."""
PAGE: Final = mmap.PAGESIZE
_PAGEMAP: Final = "/proc/self/pagemap"
_ENTRY_BYTES: Final = 8
_IS_WRITTEN: Final = bytes(highest >> 5 not in (0b000, 0b101) for highest in range(256))
"""By the highest byte of a page's entry, which begins with the bits: present, swapped out, of a file."""
_DISCARD: Final = 4
_NO_HUGE_PAGES: Final = 15
"""Advice of madvise(2)."""
_THIS_THREAD: Final = 1
_USAGE_FIELDS, _MINOR, _MAJOR = 18, 8, 9
"""Of getrusage(2), whose answer has 64 bits for each field."""


class TooManyPages(Exception):
    """More were written than may be."""


class Pages:
    """The pages of a memory at an address of this process. Where `pages_are_known` is false, this does not work.

    most: how many may be written. Raises TooManyPages, as `restore` does.
    """

    __slots__ = ("_address", "_faults", "_first", "_memory", "_most", "_runs", "_written", "count")
    count: int
    """How many are written back."""
    _faults: tuple[object, int, int]
    """When the pages in `_written` were looked at."""
    _written: bytes

    def __init__(self, memory: memoryview, address: int, most: int = PAGES_MAX) -> None:
        self._memory, self._address, self._most = memory, address, most
        _advise(address, len(memory), _NO_HUGE_PAGES)  # in one of them, 512 pages are written together
        now = {page: self._content(page) for page in self._written_pages(self._look())}
        self._discard_all()
        self._first = {page: content for page, content in now.items() if content != self._content(page)}
        """What pages had at first, if they were written since or differ from the file."""
        self._discard_all()  # those that were only read
        self._write_first()

    def restore(self) -> None:
        """Let the memory be what it was at first."""
        faults = _faults()
        if faults == self._faults or (written := self._look()) == self._written:  # mostly, calls write the same pages
            self._faults = faults
            for place, content in self._runs:
                self._memory[place] = content
            return
        for page in self._written_pages(written):
            if page not in self._first:
                _advise(self._address + page * PAGE, PAGE, _DISCARD)
                self._first[page] = self._content(page)
        self._write_first()

    def _look(self) -> bytes:
        """A byte for each page: 1 if it was written."""
        count, first = len(self._memory) // PAGE, self._address // PAGE
        entries = os.pread(_pagemap(), count * _ENTRY_BYTES, first * _ENTRY_BYTES)
        return entries[_ENTRY_BYTES - 1 :: _ENTRY_BYTES].translate(_IS_WRITTEN)

    def _written_pages(self, written: bytes) -> list[int]:
        if written.count(1) > self._most:
            raise TooManyPages
        return [page for page, is_written in enumerate(written) if is_written]

    def _content(self, page: int) -> bytes:
        return bytes(self._memory[page * PAGE : (page + 1) * PAGE])

    def _discard_all(self) -> None:
        _advise(self._address, len(self._memory), _DISCARD)

    def _write_first(self) -> None:
        """Write back all pages, and neighbours together from now on."""
        self.count = len(self._first)
        runs: list[list[int]] = []
        for page in sorted(self._first):
            if runs and runs[-1][-1] == page - 1:
                runs[-1].append(page)
            else:
                runs.append([page])
        self._runs = [(slice(run[0] * PAGE, (run[-1] + 1) * PAGE), b"".join(self._first[page] for page in run)) for run in runs]
        for place, content in self._runs:
            self._memory[place] = content
        self._faults = _faults()
        self._written = self._look()


@functools.cache
def pages_are_known() -> bool:
    """Whether this kernel tells which pages were written. It is tried, because emulated ones may tell nonsense."""
    try:
        file = ctypes.CDLL(None).memfd_create(b"moot", 0)  # `os` lacks it in builds for old systems, as in conda-forge's
        if file < 0:
            return False
        try:
            os.write(file, b"file" * PAGE)
            memory = mmap.mmap(file, 0, access=mmap.ACCESS_COPY)
        finally:
            os.close(file)
        view = memoryview(memory)
        pages = Pages(view, ctypes.addressof(ctypes.c_char.from_buffer(memory)))
        for _ in range(2):
            view[PAGE + 1] = view[3 * PAGE - 1] = 0
            pages.restore()
        return bytes(view) == b"file" * PAGE
    except (AttributeError, OSError):
        return False


class _Thread(threading.local):
    """This thread. known: something that no other one has, also later; room for the kernel's answer, and its address."""

    def __init__(self) -> None:
        usage = (ctypes.c_int64 * _USAGE_FIELDS)()
        self.known = object(), usage, ctypes.addressof(usage)


def _faults() -> tuple[object, int, int]:
    """Changes when this thread has a page fault, and is never that of another thread."""
    me, usage, address = _thread.known
    _getrusage(_THIS_THREAD, address)
    return me, usage[_MINOR], usage[_MAJOR]


@functools.cache
def _pagemap() -> int:
    return os.open(_PAGEMAP, os.O_RDONLY | os.O_CLOEXEC)


def _forget_process() -> None:
    """What the kernel tells of a process is true of that process alone, also after a fork."""
    _thread.__init__()  # type: ignore[misc]
    if _pagemap.cache_info().currsize:
        os.close(_pagemap())
        _pagemap.cache_clear()


_thread: Final = _Thread()
os.register_at_fork(after_in_child=_forget_process)
_getrusage: Final = ctypes.PyDLL(None).getrusage
_getrusage.argtypes = (ctypes.c_int, ctypes.c_void_p)
_madvise: Final = ctypes.CDLL(None, use_errno=True).madvise
_madvise.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)


def _advise(address: int, size: int, advice: int) -> None:
    """Raises OSError. Kernels without huge pages refuse that advice, and need none."""
    if _madvise(address, size, advice) and advice != _NO_HUGE_PAGES:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
