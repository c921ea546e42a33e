"""Compiles the modules of documents and loads precompiled ones. See documents/wasm/guest.py.

The first bytes of a WebAssembly binary identify it as a core module or a component. Any other file is a JavaScript program.

The parameter `format` is the format of the module's bundle, which selects the JavaScript interpreter.
"""

from __future__ import annotations

import hashlib
from typing import Final, TypeAlias

from cluster.documents.meter import SEMANTICS
from cluster.documents.wasm.engine.binary import COMPONENT, CORE_MODULE
from cluster.documents.wasm.engine.component import Component
from cluster.documents.wasm.engine.core_module import CoreModule
from cluster.documents.wasm.engine.interpreter import JavaScript
from cluster.documents.wasm.engine.settings import wasmtime
from cluster.documents.wasm.guest import UnfitModule, is_program

Compiled: TypeAlias = CoreModule | Component | JavaScript

_KINDS: Final[dict[bytes, type[CoreModule | Component]]] = {CORE_MODULE: CoreModule, COMPONENT: Component}
_NAME_BYTES: Final = 32


def _kind_of(module: bytes) -> type[CoreModule | Component]:
    """Identify a binary as a core module or a component. Raises UnfitModule."""
    kind = _KINDS.get(module[:8])
    if kind is None:
        raise UnfitModule("the file is neither a WebAssembly core module nor a component")
    return kind


def native_name(module: bytes, format: int = SEMANTICS) -> str:
    """Return the cache key for a module's native code, which changes whenever that code would. Raises UnfitModule.

    Programs use the key of their interpreter.
    """
    if is_program(module):
        return hashlib.blake2b(JavaScript.cache_key(format).encode(), digest_size=_NAME_BYTES).hexdigest()
    return hashlib.blake2b(module, key=_kind_of(module).cache_key.encode(), digest_size=_NAME_BYTES).hexdigest()


def compile_module(module: bytes, format: int = SEMANTICS) -> Compiled:
    """See documents/wasm/guest.py."""
    return JavaScript.compile(module, format) if is_program(module) else _kind_of(module).compile(module)


def load_native(module: bytes, native: bytes, format: int = SEMANTICS) -> Compiled:
    """Load a module from the output of its `native` method.

    That code runs unchecked, so it must be intact and come from this machine. Raises ValueError if it was built for another
    engine or processor, or UnfitModule.
    """
    try:
        return JavaScript.load(module, native, format) if is_program(module) else _kind_of(module).load(native)
    except wasmtime.WasmtimeError as error:
        raise ValueError(str(error)) from None
