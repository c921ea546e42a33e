"""WebAssembly components, which package JavaScript or Python code together with its interpreter.

A component consists of several modules and exports the single function in moot.wit. It has no imports: the build replaces
clocks, files and the rest of WASI with stubs that trap.

Invariant: each call runs in a fresh instance. A reused instance would retain state, so a repeated call would cost less fuel.
"""

from __future__ import annotations

import ctypes
import functools
from ctypes import byref
from importlib import import_module
from typing import Any, Final

from cluster.documents.meter import Fault
from cluster.documents.wasm.engine.settings import ENGINE, NATIVE, Trapped, c, new_engine, wasmtime
from cluster.documents.wasm.guest import ANSWER_BYTES_MAX, CallOutcome, UnfitModule

MEMORY_BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum size of each linear memory."""
RESIDENT_BYTES: Final = 2 * 1024 * 1024
"""The amount of memory that the JavaScript interpreter touches in a small call."""
AT_ONCE: Final = 2
"""The maximum number of concurrent component instances. Documents run one command at a time, so one would suffice."""
PARTS_MAX: Final = {"core_instances": 64, "memories": 4, "tables": 8}
"""The resource limits of one component."""
HANDLE: Final = "handle"

_SETTINGS: Final = "component 1"
"""Increment the number whenever the engine's settings change."""
NAME: Final = f"{ENGINE} {_SETTINGS}"

_NO_FINALIZER: Final = ctypes.cast(0, ctypes.CFUNCTYPE(None, ctypes.c_void_p))
_components: Final[Any] = import_module("wasmtime.component")
_TRAP: Final = "wasm trap: "
_UNREACHABLE: Final = "wasm `unreachable` instruction executed"
"""The WASI stubs also produce this trap."""
_BUDGET_TRAPS: Final = ("all fuel consumed by WebAssembly", "call stack exhausted")
"""The stack depth limit is processor-dependent, so both traps have the same outcome: the whole step budget is exhausted."""


@functools.cache
def _engine() -> Any:
    slots = {"total_component_instances": AT_ONCE, "total_stacks": AT_ONCE}
    for name, most in PARTS_MAX.items():
        slots |= {f"total_{name}": AT_ONCE * most, f"max_{name}_per_component": most}
    return new_engine(MEMORY_BYTES_MAX, RESIDENT_BYTES, slots, ("component_model_async",))


@functools.cache
def _linker() -> Any:
    """Return the linker, which provides no imports."""
    return _components.Linker(_engine())


class Component:
    """A compiled WebAssembly component, which runs each call in a fresh instance."""

    __slots__ = ("_component", "_handle")
    engine = NAME
    cache_key = f"{NATIVE} {_SETTINGS}"

    def __init__(self, component: Any) -> None:
        self._component = component
        self._handle = component.get_export_index(HANDLE)

    @classmethod
    def compile(cls, module: bytes) -> Component:
        """Compile and validate a component. Raises UnfitModule."""
        try:
            compiled = _components.Component(_engine(), module)
        except wasmtime.WasmtimeError as error:
            raise UnfitModule(" ".join(str(error).split())) from None

        if imported := list(compiled.type.imports(_engine())):
            raise UnfitModule(
                f"the component imports {', '.join(imported[:3])}, but imports are not allowed: build it without WASI"
            )

        handle = getattr(compiled.type.exports(_engine()).get(HANDLE), "ty", None)
        text = _components.String()
        if (
            not isinstance(handle, _components.FuncType)
            or [kind for _, kind in handle.params] != [text]
            or handle.result != text
        ):
            raise UnfitModule(f"the component must export {HANDLE}: func(call: string) -> string")
        return cls(compiled)

    @classmethod
    def load(cls, native: bytes) -> Component:
        """Load a component from native code. Raises WasmtimeError."""
        return cls(_components.Component.deserialize(_engine(), native))

    def native(self) -> bytes:
        """Serialize the component's native code."""
        return bytes(self._component.serialize())

    def call(self, request: bytes, fuel: int) -> CallOutcome:
        """See Guest."""
        store = c.wasmtime_store_new(_engine().ptr(), None, _NO_FINALIZER)
        context = c.wasmtime_store_context(store)
        try:
            c.wasmtime_context_set_fuel(context, fuel)
            answer = b""
            trap = ""
            limit = ""
            try:
                answer = self._answer(context, request)
                if len(answer) > ANSWER_BYTES_MAX:
                    answer = b""
                    limit = "answer"
            except Trapped as error:
                trap = "" if error.limit else str(error)
                limit = error.limit

            left = ctypes.c_uint64(0)
            c.wasmtime_context_get_fuel(context, byref(left))
            return CallOutcome(answer, trap, limit, fuel - left.value)
        finally:
            c.wasmtime_store_delete(store)

    def _answer(self, context: Any, request: bytes) -> bytes:
        """Instantiate the component, call it, and copy its response. Raises Trapped or Fault."""
        instance = c.wasmtime_component_instance_t()
        instantiate_error = c.wasmtime_component_linker_instantiate(
            _linker().ptr(), context, self._component.ptr(), byref(instance)
        )
        if instantiate_error:
            _raise(instantiate_error, begins=True)

        handle = c.wasmtime_component_func_t()
        c.wasmtime_component_instance_get_func(byref(instance), context, self._handle.ptr(), byref(handle))

        given = c.wasmtime_component_val_t()
        answer = c.wasmtime_component_val_t()
        given.kind = c.WASMTIME_COMPONENT_STRING
        given.of.string.size = len(request)
        given.of.string.data = ctypes.cast(ctypes.c_char_p(request), ctypes.POINTER(ctypes.c_uint8))

        call_error = c.wasmtime_component_func_call(byref(handle), context, byref(given), 1, byref(answer), 1)
        if call_error:
            _raise(call_error, begins=False)
        try:
            return ctypes.string_at(answer.of.string.data, min(answer.of.string.size, ANSWER_BYTES_MAX + 1))
        finally:
            c.wasmtime_component_val_delete(byref(answer))


def _raise(pointer: Any, *, begins: bool) -> None:
    """Translate a wasmtime error to Trapped or Fault. begins: whether it occurred during instantiation.

    This API reports traps only as a message that ends with the cause. During instantiation, any other error is an engine fault,
    such as no free slot or a failed memory mapping. Afterwards it is the component's fault, such as an out-of-bounds response.
    """
    text = str(wasmtime.WasmtimeError._from_ptr(pointer)).strip()
    _, trap, cause = text.rpartition(_TRAP)
    if begins and not trap:
        raise Fault(f"wasmtime: {text}")
    more = "; the component may have tried to access a clock, a file or the network" if cause == _UNREACHABLE else ""
    raise Trapped(trap + cause + more, "steps" if trap and cause in _BUDGET_TRAPS else "")
