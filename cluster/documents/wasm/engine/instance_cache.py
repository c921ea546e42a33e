"""Calls a core module and caches its instance, because instantiation takes several times as long as a small call.

Invariant: at the start of a call, the memory, globals, tables and segments equal those of a fresh instance, and the reported
fuel includes the start function's. A call therefore has the same outcome on all nodes, regardless of their caches.

- After a call, the dirty memory pages (pages.py) and the globals (reusable.py) are reset.
- Modules that could modify tables or segments get a fresh instance for each call.
- An instance is dropped after a trap of its own making, and after its memory grows, because memory cannot shrink. Caching
  resumes once a call in a fresh instance has done neither.
- An instance is reset as usual after it exceeds a limit, because the first attempt at every long call does (long_calls.py).
- One call in a thousand is repeated in a fresh instance. If the outcomes differ, caching is disabled for the module.
"""

from __future__ import annotations

import ctypes
import itertools
import logging
from collections.abc import Callable
from operator import attrgetter
from typing import Any, Final
from weakref import WeakSet

from cluster.documents.wasm.engine.instance import ITEM, Instance, bind_global_set, global_get
from cluster.documents.wasm.engine.pages import DirtyPageTracker, TooManyPages, pages_are_known
from cluster.documents.wasm.engine.reusable import GLOBAL
from cluster.documents.wasm.engine.settings import Trapped, c
from cluster.documents.wasm.guest import CallOutcome
from cluster.foundation.logs import log_event

KEPT_MAX: Final = 120
"""The maximum number of cached instances, each of which occupies an engine slot. A small C or Rust one takes 10 to 30 KiB."""
KEPT_PAGES_MAX: Final = 16 * 1024
"""The maximum total number of dirty pages in cached instances. This is 128 MiB, including each page's original content."""
UNUSED_CALLS: Final = 10_000
"""An instance can be evicted only after this many calls have not used it. Otherwise, with more active modules than cache slots,
every call would create a cacheable instance, which takes several times as long as a plain one.
"""
COMPARED_EVERY: Final = 1000

logger = logging.getLogger(__name__)
_calls: Final = itertools.count()


class InstanceCache:
    """The instance cache of one WebAssembly module. It runs each call in the cached instance if possible, or in a fresh one.

    engine, module: the wasmtime objects.
    globals: the number of mutable globals that the module exports, or None if its instances cannot be reused.
    new: creates an uninstantiated Instance from the addresses of the engine and module.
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
        """Whether the instance of the last call was reusable."""
        self._kept: list[_ReusableInstance] = []
        """At most one instance. A call removes it, so that no other thread can use it concurrently."""
        self._pages = 0
        """The number of dirty pages in the cached instance."""
        self._used = 0
        """The global sequence number of this module's last call."""
        self._waits = 0
        """The call number before which the cache has no space for this module's instance."""

    def call(self, request: bytes, fuel: int) -> CallOutcome:
        """See Guest."""
        self._used = next(_calls)
        kept = self._kept.pop() if self._kept else self._new(fuel) if self._fits and self._used >= self._waits else None
        if kept is None or fuel <= kept.begun:
            return self._call_fresh(request, fuel)

        ended, self._fits = kept.call(request, fuel)
        if kept.calls >= COMPARED_EVERY and not ended.limit:
            kept.calls = 0
            fresh = self._new_instance(*self._addresses).call(request, fuel)
            if ended != fresh:
                logger.error(
                    "a cached WebAssembly instance diverged from a fresh one: disabling instance reuse for this module",
                    log_event("wasm_instance_differs"),
                )
                self._globals = None
                self._fits = False
                return fresh

        if self._fits and (kept.pages.count == self._pages or self._has_room(kept.pages.count)):
            self._kept.append(kept)
        return ended

    def _call_fresh(self, request: bytes, fuel: int) -> CallOutcome:
        instance = self._new_instance(*self._addresses)
        ended = instance.call(request, fuel)
        self._fits = self._globals is not None and not ended.trap and not ended.limit and not instance.has_grown()
        return ended

    def _new(self, fuel: int) -> _ReusableInstance | None:
        """Create a reusable instance, if the cache has space."""
        assert self._globals is not None, "it fits"
        if not self._has_room(self._pages):
            return None
        _keeping.add(self)
        try:
            return _ReusableInstance(self._new_instance(*self._addresses), self._globals, fuel)
        except (Trapped, TooManyPages, OSError):
            return None

    def _has_room(self, pages: int) -> bool:
        """Whether an instance with this many dirty pages can be cached. Evicts long-unused instances to make space."""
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


_keeping: Final[WeakSet[InstanceCache]] = WeakSet()
"""The modules that may have a cached instance."""


class _ReusableInstance:
    """A reusable WebAssembly instance, which resets its memory and globals after each call.

    The constructor instantiates the module, and raises Trapped, TooManyPages or OSError.
    globals: the number of globals to reset.
    fuel: the fuel for the start function.
    calls: the number of calls since the last comparison with a fresh instance.
    pages: the dirty page tracker for its memory.
    """

    __slots__ = ("_instance", "_resets", "_room", "begun", "calls", "pages")

    def __init__(self, instance: Instance, globals: int, fuel: int) -> None:
        instance.begin(fuel)
        self._instance = instance
        self.begun = instance.begun
        self.calls = 0
        self.pages = DirtyPageTracker(instance.memory, instance.address or 0, instance.pages_max)
        items = (c.wasmtime_extern_t * globals)()
        values = (c.wasmtime_val_t * globals)()
        self._room = items, values
        self._resets = []
        for index in range(globals):
            item = ctypes.addressof(items[index]) + ITEM
            value = ctypes.addressof(values[index])
            instance.export(f"{GLOBAL}{index}".encode(), item - ITEM)
            global_get(instance.context, item, value)
            self._resets.append(bind_global_set(instance.context, item, value))

    def call(self, request: bytes, fuel: int) -> tuple[CallOutcome, bool]:
        """Run a call. Returns its outcome, and whether the instance was reset and can be reused."""
        self.calls += 1
        instance = self._instance
        ended = instance.call(request, fuel)
        if ended.trap or instance.has_grown():
            return ended, False
        try:
            self.pages.restore()
        except (TooManyPages, OSError):
            return ended, False
        for reset in self._resets:
            reset()
        return ended, True


def address_of(owner: Any) -> int:
    """Return the address of a wasmtime object."""
    found = ctypes.cast(owner.ptr(), ctypes.c_void_p).value
    assert found, "it is alive"
    return found
