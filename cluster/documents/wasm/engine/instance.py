"""One instance of a core module, in its own wasmtime store.

A call into a small document takes about as long as ten calls to wasmtime's C API. This module therefore passes raw integers
instead of using the Python bindings, which wrap every value in an object and look up its type on each call. Functions on the
hot path are bound to their arguments in advance, so ctypes converts them only once.
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable
from ctypes import c_int64, c_size_t, c_uint32, c_uint64, c_void_p
from functools import partial
from struct import Struct
from typing import Any, Final, Never

from cluster.documents.meter import Fault
from cluster.documents.wasm.engine.pages import PAGES_MAX
from cluster.documents.wasm.engine.settings import TABLE_ELEMENTS_MAX, Trapped, c, wasmtime
from cluster.documents.wasm.guest import ANSWER_BYTES_MAX, CallOutcome

MEMORY_BYTES_MAX: Final = 16 * 1024 * 1024

_BUDGET_TRAPS: Final = (wasmtime.TrapCode.OUT_OF_FUEL, wasmtime.TrapCode.STACK_OVERFLOW)
"""The stack depth limit is processor-dependent, so both traps have the same outcome: the whole step budget is exhausted."""
_PAIR: Final = Struct("<II")
"""The address and length of the response."""


class _Scratch(ctypes.Structure):
    """A scratch buffer for wasmtime's output parameters and for guest function arguments. Each argument takes 16 bytes."""

    _fields_ = (
        ("instance", c.wasmtime_instance_t),
        ("memory", c.wasmtime_extern_t),
        ("allocate", c.wasmtime_extern_t),
        ("handle", c.wasmtime_extern_t),
        ("values", c_uint32 * 16),
        ("trap", c_void_p),
        ("fuel", c_uint64),
    )


ITEM: Final = c.wasmtime_extern_t.of.offset
"""The offset of the function, memory or global within a wasmtime_extern_t."""
MEMORY: Final = _Scratch.memory.offset + ITEM
_ALLOCATE: Final = _Scratch.allocate.offset + ITEM
_HANDLE: Final = _Scratch.handle.offset + ITEM
_VALUES: Final = _Scratch.values.offset
_TRAP: Final = _Scratch.trap.offset
_FUEL: Final = _Scratch.fuel.offset


def c_function(library: Any, name: str, result: Any, *given: Any) -> Any:
    found = getattr(library, f"wasmtime_{name}")
    found.restype = result
    found.argtypes = given
    return found


def _binder(library: Any, name: str, result: Any) -> Callable[..., Callable[[], Any]]:
    """Return a function that binds a C function to its arguments, which must be addresses or sizes."""
    found = library[f"wasmtime_{name}"]  # a separate object from `c_function`'s, without argument type checks
    found.restype = result
    return lambda *given: partial(found, *map(c_void_p.from_param, given))


_runs: Final = ctypes.CDLL(str(c.filename))
"""For functions that run guest code. CDLL releases the GIL, so other threads can run."""
quick: Final = ctypes.PyDLL(str(c.filename))
_P: Final = c_void_p

_store_new: Final = c_function(quick, "store_new", _P, _P, _P, _P)
_store_context: Final = c_function(quick, "store_context", _P, _P)
_store_limiter: Final = c_function(quick, "store_limiter", None, _P, c_int64, c_int64, c_int64, c_int64, c_int64)
_store_delete: Final = c_function(quick, "store_delete", None, _P)
set_fuel: Final = c_function(quick, "context_set_fuel", _P, _P, c_uint64)
_bind_get_fuel: Final = _binder(quick, "context_get_fuel", _P)
_instance_new: Final = c_function(_runs, "instance_new", _P, _P, _P, _P, c_size_t, _P, _P)
_export_get: Final = c_function(quick, "instance_export_get", ctypes.c_bool, _P, _P, ctypes.c_char_p, c_size_t, _P)
_bind_call: Final = _binder(_runs, "func_call_unchecked", _P)
_memory_data: Final = c_function(quick, "memory_data", _P, _P, _P)
_bind_memory_size: Final = _binder(quick, "memory_data_size", c_size_t)
global_get: Final = c_function(quick, "global_get", None, _P, _P, _P)
bind_global_set: Final = _binder(quick, "global_set", _P)


class Instance:
    """An instance of a WebAssembly core module, with its own wasmtime store. The store is freed with this object.

    engine, module: the addresses of wasmtime objects that must outlive the instance.
    memory: the guest's linear memory.
    address: the address of that memory in this process, or None before instantiation.
    begun: the fuel that the start function used, if the module was instantiated in advance of a call.
    pages_max: the maximum number of dirty pages with which the instance can be reused.
    """

    __slots__ = (
        *("_allocate", "_at", "_get_fuel", "_handle", "_memory_size", "_module", "_room", "_size", "_store", "_values"),
        *("address", "begun", "context", "memory"),
    )
    pages_max = PAGES_MAX

    def __init__(self, engine: int, module: int) -> None:
        self._module = module
        self._store = _store_new(engine, None, None)
        self.context = _store_context(self._store)
        self._room = _Scratch()
        self._at = ctypes.addressof(self._room)
        self._values = self._room.values
        self._get_fuel = _bind_get_fuel(self.context, self._at + _FUEL)
        self._memory_size = _bind_memory_size(self.context, self._at + MEMORY)
        self._allocate = self._bind(self._at + _ALLOCATE, 4)
        self._handle = self._bind(self._at + _HANDLE, 2)
        self.begun = 0
        self.address: int | None = None
        self.memory = memoryview(b"")

    def close(self, _store_delete: Any = _store_delete) -> None:
        """Free the store and its engine slot. The instance must not be used afterward."""
        if self._store:
            _store_delete(self._store)
            self._store = None

    __del__ = close

    def begin(self, fuel: int) -> None:
        """Instantiate the module ahead of its first call. Raises Trapped or Fault."""
        set_fuel(self.context, fuel)
        self._make()
        self._get_fuel()
        self.begun = fuel - self._room.fuel

    def call(self, request: bytes, fuel: int) -> CallOutcome:
        """See Guest. `fuel` must exceed `begun`. If this raises, the instance is destroyed."""
        set_fuel(self.context, fuel - self.begun)
        answer = b""
        trap = ""
        limit = ""
        try:
            if self.address is None:
                self._make()
            answer = self._answer(request)
            if len(answer) > ANSWER_BYTES_MAX:
                answer = b""
                limit = "answer"
        except Trapped as error:
            trap = "" if error.limit else str(error)
            limit = error.limit
        except BaseException:
            # Free the store now: the traceback may keep this object alive, and the engine has few slots.
            self.memory.release()
            self.close()
            raise
        self._get_fuel()
        return CallOutcome(answer, trap, limit, fuel - self._room.fuel)

    def export(self, name: bytes, to: int) -> None:
        """Write an export to this address, as a wasmtime_extern_t."""
        found = _export_get(self.context, self._at, name, len(name), to)
        assert found, "the module was checked when it was compiled"

    def has_grown(self) -> bool:
        """Whether the guest has grown its memory since instantiation."""
        return self._memory_size() != self._size  # type: ignore[no-any-return]

    def _bind(self, function: int, arguments: int) -> Callable[[], Any]:
        """Bind a guest function to its number of arguments in `_values`. The result returns an error's address, or None."""
        return _bind_call(self.context, function, self._at + _VALUES, arguments, self._at + _TRAP)

    def _make(self) -> None:
        _store_limiter(self._store, MEMORY_BYTES_MAX, TABLE_ELEMENTS_MAX, 1, -1, 1)
        error = _instance_new(self.context, self._module, *self._imports(), self._at, self._at + _TRAP)
        if error or self._room.trap:
            self._fail(error)
        self.export(b"memory", self._at + MEMORY - ITEM)
        self.export(b"cabi_realloc", self._at + _ALLOCATE - ITEM)
        self.export(b"handle", self._at + _HANDLE - ITEM)
        self._look()
        self._size = len(self.memory)

    def _imports(self) -> tuple[int | None, int]:
        """Return the address and number of the module's imports. Only the interpreter has one (interpreter.py)."""
        return None, 0

    def _look(self) -> None:
        """Refresh `memory`, which may have grown. It never moves, because its slot is reserved at the maximum size."""
        self.address = _memory_data(self.context, self._at + MEMORY) or 0
        size = self._memory_size()
        self.memory = memoryview((ctypes.c_char * size).from_address(self.address)).cast("B")

    def _answer(self, request: bytes) -> bytes:
        """Pass the request to the guest and copy its response.

        An oversized response is truncated to one byte over the limit.
        """
        scratch = self._room
        values = self._values
        memory = self.memory
        size = len(request)
        values[0] = values[4] = 0
        values[8] = 1
        values[12] = size
        if (error := self._allocate()) or scratch.trap:
            self._fail(error)

        start = values[0]
        if start + size > len(memory):
            memory = self._refresh_memory(start, size, "cabi_realloc")

        memory[start : start + size] = request
        values[4] = size
        if (error := self._handle()) or scratch.trap:
            self._fail(error)

        result_address = values[0]
        if result_address + _PAIR.size > len(memory):
            memory = self._refresh_memory(result_address, _PAIR.size, "handle")
        start, size = _PAIR.unpack_from(memory, result_address)
        if start + size > len(memory):
            memory = self._refresh_memory(start, size, "handle")
        return memory[start : start + (size if size <= ANSWER_BYTES_MAX else ANSWER_BYTES_MAX + 1)].tobytes()

    def _refresh_memory(self, start: int, size: int, said_by: str) -> memoryview:
        """Refresh and return `memory`. Raises Trapped if the range is still out of bounds."""
        self._look()
        if start + size > len(self.memory):
            raise Trapped(f"{said_by} refers to {size} bytes at {start}, which are outside its memory")
        return self.memory

    def _fail(self, error: int | None) -> Never:
        """Raise Trapped for a trap, or Fault for an engine error such as no free slot or a failed memory mapping."""
        if error:
            raise Fault(f"wasmtime: {wasmtime.WasmtimeError._from_ptr(_pointer(error, c.wasmtime_error_t))}")
        trap = wasmtime.Trap._from_ptr(_pointer(self._room.trap, c.wasm_trap_t))
        self._room.trap = None  # `trap` now owns the pointer
        raise Trapped(str(trap).strip(), "steps" if trap.trap_code in _BUDGET_TRAPS else "")


def _pointer(address: int, kind: Any) -> Any:
    return ctypes.cast(address, ctypes.POINTER(kind))
