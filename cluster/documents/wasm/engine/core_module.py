"""WebAssembly core modules, as compiled from C, AssemblyScript and Rust.

A module has no imports, so the request is its only input. It exports `memory`; `cabi_realloc`, which allocates space for the
request; and `handle`, which returns a pointer to the response's address and length. These exports are the lowered form of the
components' WIT world (moot.wit).
"""

from __future__ import annotations

import functools
from contextlib import suppress
from typing import Any, Final

from cluster.documents.wasm.engine.instance import MEMORY_BYTES_MAX, Instance
from cluster.documents.wasm.engine.instance_cache import KEPT_MAX, InstanceCache, address_of
from cluster.documents.wasm.engine.reusable import GLOBAL, MARK, reusable
from cluster.documents.wasm.engine.settings import ENGINE, NATIVE, new_engine, wasmtime
from cluster.documents.wasm.guest import CallOutcome, ReadState, UnfitModule

RESIDENT_BYTES: Final = 128 * 1024
SLOTS: Final = KEPT_MAX + 8
"""The maximum number of live instances. The spare ones are for the node's thread and for the threads of long calls."""
EXPORTS: Final = {"memory": "memory", "cabi_realloc": "(i32, i32, i32, i32) -> i32", "handle": "(i32, i32) -> i32"}

_SETTINGS: Final = 2
"""Increment this whenever the engine's settings change."""
NAME: Final = f"{ENGINE} {_SETTINGS}"


@functools.cache
def core_engine() -> Any:
    """Return the engine that all core modules share."""
    slots = dict.fromkeys(("total_core_instances", "total_memories", "total_tables", "total_stacks"), SLOTS)
    return new_engine(MEMORY_BYTES_MAX, RESIDENT_BYTES, slots, ("multi_memory",))


class CoreModule:
    """A compiled WebAssembly core module, which reuses its instance between calls where that is safe."""

    __slots__ = ("_module", "call")
    engine = NAME
    cache_key = f"{NATIVE} {_SETTINGS} reusable"
    """The cache key for its native code, which includes the exports that reusable.py adds."""

    def __init__(self, module: Any) -> None:
        self._module = module
        self.call = InstanceCache(core_engine(), module, open_globals(module)).call
        """See Guest."""

    @classmethod
    def compile(cls, module: bytes) -> CoreModule:
        """Compile and validate a module. Raises UnfitModule."""
        try:
            compiled = compiled_module(module)
        except wasmtime.WasmtimeError as error:
            raise UnfitModule(" ".join(str(error).split())) from None
        if imported := [f"{each.module}.{each.name}" for each in compiled.imports]:
            raise UnfitModule(f"the module imports {', '.join(imported[:3])}, but imports are not allowed")
        exported = {each.name: _describe_type(each.type) for each in compiled.exports}
        for name, wanted in EXPORTS.items():
            if exported.get(name) != wanted:
                raise UnfitModule(f"the module must export {name}: {wanted}")
        return cls(compiled)

    @classmethod
    def load(cls, native: bytes) -> CoreModule:
        """Load a module from native code. Raises WasmtimeError."""
        return cls(wasmtime.Module.deserialize(core_engine(), native))

    def call_fresh(self, request: bytes, fuel: int, read: ReadState) -> CallOutcome:
        """Like `call`, but in a new instance, so that any thread can call it. A core module reads nothing on demand."""
        return Instance(address_of(core_engine()), address_of(self._module)).call(request, fuel)

    def native(self) -> bytes:
        """Serialize the module's native code."""
        return bytes(self._module.serialize())


def open_globals(module: Any) -> int | None:
    """Return the number of mutable globals that were exported for reuse, or None if the module's instances cannot be reused."""
    names = [each.name for each in module.exports]
    return sum(name.startswith(GLOBAL) for name in names) if MARK in names else None


def compiled_module(module: bytes) -> Any:
    """Compile a module, made reusable if possible. A WasmtimeError always refers to the unmodified module."""
    if opened := reusable(module):
        with suppress(wasmtime.WasmtimeError):
            return wasmtime.Module(core_engine(), opened)
    return wasmtime.Module(core_engine(), module)


def _describe_type(kind: Any) -> str:
    if isinstance(kind, wasmtime.FuncType):
        return f"({', '.join(map(str, kind.params))}) -> {', '.join(map(str, kind.results))}"
    return "memory" if isinstance(kind, wasmtime.MemoryType) else ""
