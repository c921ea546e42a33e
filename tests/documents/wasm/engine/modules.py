"""Small WebAssembly modules for the tests of the engine."""

from __future__ import annotations

from collections.abc import Callable

import wasmtime

from cluster.documents.wasm.engine.engine import compile_module
from cluster.documents.wasm.guest import CallOutcome, Guest

FUEL = 1_000_000


def plain(module: str) -> str:
    return module


def module(
    handle: str = "(i32.const 8)",
    more: str = "",
    memory: str = '(memory (export "memory") 1)',
    room: str = "(i32.const 64)",
    kind: Callable[[str], str] = plain,
) -> Guest:
    """A module that answers `done`, unless it is said to do something else. kind: may put it into a component."""
    text = f"""(module {memory} {more}
      (data (i32.const 8) "\\10\\00\\00\\00\\04\\00\\00\\00done")
      (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) {room})
      (func (export "handle") (param i32 i32) (result i32) {handle}))"""
    compiled: Guest = compile_module(bytes(wasmtime.wat2wasm(kind(text))))
    return compiled


def growing() -> CallOutcome:
    """A call that asks for more memory than there is, page by page."""
    loop = "(loop $on (br_if $on (i32.lt_s (i32.add (memory.grow (i32.const 1)) (i32.load8_u (i32.const 0))) (i32.const 250))))"
    return module(f"{loop} (i32.const 8)").call(b"", FUEL)
