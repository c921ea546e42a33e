"""The engine configuration and the trap exception, which core modules and components share."""

from __future__ import annotations

import platform
from contextlib import suppress
from importlib import import_module
from importlib.metadata import version
from typing import Any, Final

TABLE_ELEMENTS_MAX: Final = 20_000
STACK_BYTES_MAX: Final = 512 * 1024
TABLE_BYTES_RESIDENT: Final = 16 * 1024
"""The bytes of a table that stay resident in its slot, so that the next instance need not map them again."""
_LINUX: Final = f"x86_64-unknown-linux-{'gnu' if platform.libc_ver()[0] == 'glibc' else 'musl'}"
"""An explicit target disables processor-specific features. Code that uses them needs less stack, so a recursion could succeed
on one node and overflow on another.
"""
RELEASE: Final = version("wasmtime")
ALIKE: Final = ("51.0.0", "50.0.1")
"""The wasmtime releases with identical results and fuel for all recorded calls (see docs/internals/engine.md). They share one
engine name, so their nodes are compatible. Every other release has its own name.
"""
ENGINE: Final = f"wasmtime {ALIKE[0] if RELEASE in ALIKE else RELEASE} {platform.machine()}"
"""The engine name that is advertised to other nodes. Only nodes with the same name count toward a quorum for new code."""
NATIVE: Final = f"wasmtime {RELEASE} {platform.machine()}"
"""Identifies the release and architecture of native code, which no other release can load."""

wasmtime: Final[Any] = import_module("wasmtime")  # imported dynamically, because type checks run without it
c: Final[Any] = import_module("wasmtime._ffi")
caches = True
"""Whether engines cache native code in the user's cache directory. Compiling an interpreter takes seconds, and every run of a
project's tests needs it. Nodes use their own cache (see node/native_code.py).
"""


def new_engine(memory_bytes_max: int, resident_bytes: int, slots: dict[str, int], forbidden: tuple[str, ...]) -> Any:
    """Create an engine. Its settings determine how modules behave, so change them only with a new bundle format.

    resident_bytes: the bytes of a memory that stay resident in its slot.
    slots: the limits on concurrent instances, memories and so on, named as in wasmtime's pooling allocator.
    forbidden: the WebAssembly features to disable, in addition to those that are always disabled.
    """
    config = wasmtime.Config()
    config.consume_fuel = True
    config.cranelift_nan_canonicalization = True
    config.max_wasm_stack = STACK_BYTES_MAX
    if (platform.system(), platform.machine()) == ("Linux", "x86_64"):
        config.target = _LINUX
    for name in ("simd", "relaxed_simd", "threads", "memory64", "exceptions", "gc", "function_references", *forbidden):
        getattr(c, f"wasmtime_config_wasm_{name}_set")(config.ptr(), False)

    if caches:
        with suppress(wasmtime.WasmtimeError):  # there is no cache directory
            config.cache = True

    pool = c.wasmtime_pooling_allocation_config_new()
    sizes = {
        "max_memory_size": memory_bytes_max,
        "table_elements": TABLE_ELEMENTS_MAX,
        "linear_memory_keep_resident": resident_bytes,
        "table_keep_resident": TABLE_BYTES_RESIDENT,
    }
    for name, value in (slots | sizes).items():
        getattr(c, f"wasmtime_pooling_allocation_config_{name}_set")(pool, value)
    c.wasmtime_pooling_allocation_strategy_set(config.ptr(), pool)
    c.wasmtime_pooling_allocation_config_delete(pool)

    return wasmtime.Engine(config)


class Trapped(Exception):
    """Raised when a WebAssembly guest traps or exhausts its budget during a call.

    limit: the exhausted limit, if any (see Ended).
    """

    def __init__(self, reason: str, limit: str = "") -> None:
        super().__init__(reason)
        self.limit = limit
