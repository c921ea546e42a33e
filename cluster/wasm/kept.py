"""Calls a core module, and keeps the instance for the next call: making one takes several times as long as a small call.

Invariant: when a call begins, memory, globals, tables and segments are those of a fresh instance, and the fuel that it reports
has that of the start function in it. So a call ends equally on all nodes, whatever each of them has kept.

- After a call, written pages of the memory are written back (pages.py), and so are the globals (reusable.py).
- Modules that could change tables or segments have a fresh instance for each call.
- An instance is dropped after a trap, which may have left anything, and when its memory has grown, because it cannot shrink.
  The next one is kept when a call in a fresh instance has ended without either.
- Of a thousand calls, one is made in a fresh instance too. If they end differently, the module keeps no instance any more.
"""

from __future__ import annotations

import ctypes
import itertools
import logging
from collections.abc import Callable
from operator import attrgetter
from typing import Any, Final
from weakref import WeakSet

from cluster.documents.wasm.guest import Ended
from cluster.logs import log_event
from cluster.wasm.instance import ITEM, Instance, bind_global_set, global_get
from cluster.wasm.pages import Pages, TooManyPages, pages_are_known
from cluster.wasm.reusable import GLOBAL
from cluster.wasm.settings import Trapped, c

KEPT_MAX: Final = 120
"""Instances of all modules. Each has a slot of the engine. Those of small modules in C and Rust take 10 to 30 KiB."""
KEPT_PAGES_MAX: Final = 16 * 1024
"""Written pages of all of them: 128 MiB, because what a page had at first is kept, too."""
UNUSED_CALLS: Final = 10_000
"""An instance gives way to another one when so many calls did not need it. If it did so at once, and more modules were in use
than are kept, each call would make an instance to keep. That takes several times as long as a fresh one.
"""
COMPARED_EVERY: Final = 1000

logger = logging.getLogger(__name__)
_calls: Final = itertools.count()


class Instances:
    """Those of one module. engine, module: wasmtime's objects.

    globals: how many mutable ones the module exports. None if its instances cannot be used again.
    new: makes one that has not begun, by the addresses of engine and module.
    """

    __slots__ = (
        *("__weakref__", "_addresses", "_fits", "_globals", "_kept", "_new_instance"),
        *("_owners", "_pages", "_used", "_waits"),
    )

    def __init__(self, engine: Any, module: Any, globals: int | None, new: Callable[[int, int], Instance] = Instance) -> None:
        self._owners = engine, module
        self._new_instance = new
        self._addresses = address_of(engine), address_of(module)
        self._globals = globals if pages_are_known() else None
        self._fits = self._globals is not None
        """Whether the instance of the last call could be used again."""
        self._kept: list[_Kept] = []
        """At most one. A call takes it out, so that no other thread has it."""
        self._pages = 0
        """How many its kept instance has written."""
        self._used = 0
        """Its last call, of those of all modules."""
        self._waits = 0
        """Until this call there is no room for its instance."""

    def call(self, request: bytes, fuel: int) -> Ended:
        """See Guest."""
        self._used = next(_calls)
        kept = self._kept.pop() if self._kept else self._new(fuel) if self._fits and self._used >= self._waits else None
        if kept is None or fuel <= kept.begun:
            return self._call_fresh(request, fuel)
        ended, self._fits = kept.call(request, fuel)
        if kept.calls == COMPARED_EVERY and not ended.limit:
            kept.calls = 0
            fresh = self._new_instance(*self._addresses).call(request, fuel)
            if ended != fresh:
                logger.error(
                    "a kept instance of a WebAssembly module answered otherwise than a fresh one: it is not used again",
                    log_event("wasm_instance_differs"),
                )
                self._globals, self._fits = None, False
                return fresh
        if self._fits and (kept.pages.count == self._pages or self._has_room(kept.pages.count)):
            self._kept.append(kept)
        return ended

    def _call_fresh(self, request: bytes, fuel: int) -> Ended:
        instance = self._new_instance(*self._addresses)
        ended = instance.call(request, fuel)
        self._fits = self._globals is not None and not ended.trap and not ended.limit and not instance.has_grown()
        return ended

    def _new(self, fuel: int) -> _Kept | None:
        """An instance to keep, if there is room."""
        assert self._globals is not None, "it fits"
        if not self._has_room(self._pages):
            return None
        _keeping.add(self)
        try:
            return _Kept(self._new_instance(*self._addresses), self._globals, fuel)
        except (Trapped, TooManyPages, OSError):
            return None

    def _has_room(self, pages: int) -> bool:
        """Whether an instance with so many written pages may be kept. Those go for it that were not used for long."""
        self._pages = pages
        others = sorted((each for each in _keeping if each._kept and each is not self), key=attrgetter("_used"), reverse=True)
        pages += sum(each._pages for each in others)
        while len(others) >= KEPT_MAX or pages > KEPT_PAGES_MAX:
            oldest = others.pop()
            self._waits = oldest._used + UNUSED_CALLS
            if self._used < self._waits:
                return False
            oldest._kept.clear()
            pages -= oldest._pages
        return True


_keeping: Final[WeakSet[Instances]] = WeakSet()
"""Those that have kept an instance, and may still have it."""


class _Kept:
    """A new instance, which begins here. Raises Trapped, TooManyPages or OSError.

    globals: how many are set back. fuel: for the start function. calls: those that were not compared. pages: of its memory.
    """

    __slots__ = ("_instance", "_resets", "_room", "begun", "calls", "pages")

    def __init__(self, instance: Instance, globals: int, fuel: int) -> None:
        instance.begin(fuel)
        self._instance = instance
        self.begun = instance.begun
        self.calls = 0
        self.pages = Pages(instance.memory, instance.address or 0, instance.pages_max)
        items, values = (c.wasmtime_extern_t * globals)(), (c.wasmtime_val_t * globals)()
        self._room = items, values
        self._resets = []
        for place in range(globals):
            item, value = ctypes.addressof(items[place]) + ITEM, ctypes.addressof(values[place])
            instance.export(f"{GLOBAL}{place}".encode(), item - ITEM)
            global_get(instance.context, item, value)
            self._resets.append(bind_global_set(instance.context, item, value))

    def call(self, request: bytes, fuel: int) -> tuple[Ended, bool]:
        """How it ended, and whether the instance is as it was."""
        self.calls += 1
        instance = self._instance
        ended = instance.call(request, fuel)
        if ended.trap or ended.limit or instance.has_grown():
            return ended, False
        try:
            self.pages.restore()
        except (TooManyPages, OSError):
            return ended, False
        for reset in self._resets:
            reset()
        return ended, True


def address_of(owner: Any) -> int:
    """Where an object of wasmtime is."""
    found = ctypes.cast(owner.ptr(), ctypes.c_void_p).value
    assert found, "it is alive"
    return found
