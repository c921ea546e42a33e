"""Resets a linear memory by finding its dirty pages and restoring their original content.

The kernel's pagemap identifies dirty pages: they are present or swapped out, and not file-backed. A clean page maps the
module's file or zeros, and the kernel restores it when the page is discarded. Only dirty pages therefore need to be copied.

The first write to a page causes a page fault, so the pagemap is read again only if this thread's fault count has changed.
"""

from __future__ import annotations

import ctypes
import functools
import mmap
import os
import threading
from typing import Final

PAGES_MAX: Final = 1024
"""The default limit on dirty pages. Beyond it, creating a new instance is as fast as a reset."""
PAGE: Final = mmap.PAGESIZE
_PAGEMAP: Final = "/proc/self/pagemap"
_ENTRY_BYTES: Final = 8
_IS_WRITTEN: Final = bytes(highest >> 5 not in (0b000, 0b101) for highest in range(256))
"""Indexed by the top byte of a pagemap entry, whose highest bits are: present, swapped, file-backed."""
_DISCARD: Final = 4
_NO_HUGE_PAGES: Final = 15
"""Advice values for madvise(2)."""
_THIS_THREAD: Final = 1

# The number of 64-bit fields in the result of getrusage(2), and the indexes of the page fault counts.
_USAGE_FIELDS = 18
_MINOR = 8
_MAJOR = 9


class TooManyPages(Exception):
    """Raised when an instance's memory has too many dirty pages to be worth resetting."""


class DirtyPageTracker:
    """A dirty page tracker that resets a memory region to its initial content. It works only if `pages_are_known()` is true.

    most: the maximum number of dirty pages. Beyond it, the constructor and `restore` raise TooManyPages.
    """

    __slots__ = ("_address", "_faults", "_first", "_memory", "_most", "_runs", "_written", "count")
    count: int
    """The number of pages that each reset restores."""
    _faults: tuple[object, int, int]
    """The page fault counts when `_written` was last known to be current."""
    _written: bytes

    def __init__(self, memory: memoryview, address: int, most: int = PAGES_MAX) -> None:
        self._memory = memory
        self._address = address
        self._most = most
        _advise(address, len(memory), _NO_HUGE_PAGES)  # a write to a huge page would dirty 512 pages
        now = {page: self._content(page) for page in self._written_pages(self._look())}
        self._discard_all()
        self._first = {page: content for page, content in now.items() if content != self._content(page)}
        """The initial content of each page that has been written since or differs from the file."""
        self._discard_all()  # drop the pages that were only read
        self._write_first()

    def restore(self) -> None:
        """Reset the memory to its initial content."""
        faults = _faults()
        if faults == self._faults or (written := self._look()) == self._written:  # most calls write the same pages
            self._faults = faults
            for span, content in self._runs:
                self._memory[span] = content
            return
        for page in self._written_pages(written):
            if page not in self._first:
                _advise(self._address + page * PAGE, PAGE, _DISCARD)
                self._first[page] = self._content(page)
        self._write_first()

    def _look(self) -> bytes:
        """Return one byte per page, which is 1 if the page is dirty."""
        count = len(self._memory) // PAGE
        first = self._address // PAGE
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
        """Restore all saved pages, and merge adjacent ones into runs for later resets."""
        self.count = len(self._first)
        runs: list[list[int]] = []
        for page in sorted(self._first):
            if runs and runs[-1][-1] == page - 1:
                runs[-1].append(page)
            else:
                runs.append([page])
        self._runs = [(slice(run[0] * PAGE, (run[-1] + 1) * PAGE), b"".join(self._first[page] for page in run)) for run in runs]
        for span, content in self._runs:
            self._memory[span] = content
        self._faults = _faults()
        self._written = self._look()


@functools.cache
def pages_are_known() -> bool:
    """Whether the kernel reports dirty pages correctly. This runs a test, because emulated kernels may report wrong data."""
    try:
        # `os.memfd_create` is missing from builds for old systems, such as conda-forge's
        file = ctypes.CDLL(None).memfd_create(b"moot", 0)
        if file < 0:
            return False
        try:
            os.write(file, b"file" * PAGE)
            memory = mmap.mmap(file, 0, access=mmap.ACCESS_COPY)
        finally:
            os.close(file)
        view = memoryview(memory)
        pages = DirtyPageTracker(view, ctypes.addressof(ctypes.c_char.from_buffer(memory)))
        for _ in range(2):
            view[PAGE + 1] = view[3 * PAGE - 1] = 0
            pages.restore()
        return bytes(view) == b"file" * PAGE
    except (AttributeError, OSError):
        return False


class _Thread(threading.local):
    """Thread-local state for counting page faults.

    known: a tuple of three values: an object that identifies this thread, the buffer for getrusage(2), and that buffer's
    address.
    """

    def __init__(self) -> None:
        usage = (ctypes.c_int64 * _USAGE_FIELDS)()
        self.known = object(), usage, ctypes.addressof(usage)


def _faults() -> tuple[object, int, int]:
    """Return a value that changes on each page fault of this thread, and never equals another thread's value."""
    me, usage, address = _thread.known
    _getrusage(_THIS_THREAD, address)
    return me, usage[_MINOR], usage[_MAJOR]


@functools.cache
def _pagemap() -> int:
    return os.open(_PAGEMAP, os.O_RDONLY | os.O_CLOEXEC)


def _forget_process() -> None:
    """Reset the cached state after a fork, because the pagemap and fault counts belong to the parent process."""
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
    """Call madvise(2). Raises OSError, except for _NO_HUGE_PAGES, which kernels without huge pages reject and do not need."""
    if _madvise(address, size, advice) and advice != _NO_HUGE_PAGES:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
