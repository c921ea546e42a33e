"""An instance of the interpreter that has run the text of a program.

A program reads the document's state while it runs, by the one import of the interpreter: deploy/interpreter/program.wit. That
goes through wasmtime's C interface, as in instance.py.

Invariant: a read pays with the fuel of its call. So a call ends equally on all nodes, as kept.py says.
"""

from __future__ import annotations

import ctypes
from ctypes import addressof, c_size_t, c_uint8, c_uint32, c_uint64, c_void_p
from struct import Struct
from typing import Any, Final, NamedTuple

from cluster.documents.wasm.guest import ReadState, Unreadable
from cluster.wasm.instance import ITEM, MEMORY, Instance, bind_global_set, c_function, global_get, quick, set_fuel
from cluster.wasm.pages import PAGE, PAGES_MAX
from cluster.wasm.reusable import GLOBAL
from cluster.wasm.settings import Trapped, c, wasmtime

LEFT_BYTES_MAX: Final = 8 * 1024 * 1024
"""What the text of a program may leave in the memory, because a node keeps that for each one."""

_PART: Final = 4096
"""What was changed is kept in parts of this size, on all machines: pages of the kernel may be larger."""
_MEMORY_UNIT: Final = 64 * 1024
"""By which memories of WebAssembly grow."""
_TEXT: Final = Struct("<II")
"""Address and length."""
_Arguments: Final = c_uint32 * 20
_FIELD, _KEY, _ANSWER = 0, 8, 16
"""Where a read has two texts, as address and length, and the address for those of the answer. Each number takes four places."""
_READ_TYPE: Final = wasmtime.FuncType([wasmtime.ValType.i32()] * 5, [])
_READ_FAILED: Final = wasmtime.TrapCode.INTERRUPT.value
"""The trap of a read that raised something: see `Reads.error`."""
_TRAPPED: Final = "it asked for the time or something else that only a machine has, or its answer is no Unicode text"
"""What is wrong in JavaScript is an error there. So these are the traps that are left."""

OnRead: Final = ctypes.CFUNCTYPE(c_size_t, c_void_p, c_void_p, c_void_p, c_size_t)
_func_new: Final = c_function(quick, "func_new_unchecked", None, c_void_p, c_void_p, OnRead, c_void_p, c_void_p, c_void_p)
_trap_new: Final = c_function(quick, "trap_new_code", c_void_p, c_uint8)
_memory_grow: Final = c_function(quick, "memory_grow", c_void_p, c_void_p, c_void_p, c_uint64, c_void_p)


class Left(NamedTuple):
    """What the text of a program has left in an instance: how it differs from a new one.

    size: of the memory. parts: what was changed there. globals: the values of the mutable ones.
    """

    size: int
    parts: list[tuple[slice, bytes]]
    globals: Any


class Reads:
    """What the running call of a program reads of the state. Documents run one command at a time.

    instance: the one that runs. error: what `read` has raised.
    """

    __slots__ = ("error", "instance", "read")

    def __init__(self) -> None:
        self.read: ReadState = _too_early
        self.instance: ProgramInstance | None = None
        self.error: BaseException | None = None

    def on_read(self, environment: int, caller: int, arguments: int, count: int) -> int:
        """wasmtime calls this. Returns the address of a trap, or 0. An exception would get lost in there."""
        assert self.instance is not None, "it runs"
        try:
            self.instance.answer_read(self.read, _Arguments.from_address(arguments))
        except BaseException as error:
            self.error = error
            return _trap_new(_READ_FAILED)  # type: ignore[no-any-return]
        return 0


def _too_early(field: str, key: str) -> tuple[bytes, int]:
    raise Unreadable("it reads the state before its first call, when there is no document")


class ProgramInstance(Instance):
    """See the module. left: None for the first instance, which runs the text. Others begin with what it left there."""

    __slots__ = ("_import", "_left", "_on_read", "_reads")
    pages_max = PAGES_MAX + LEFT_BYTES_MAX // PAGE

    def __init__(self, engine: int, module: int, reads: Reads, on_read: Any, left: Left | None = None) -> None:
        super().__init__(engine, module)
        self._reads, self._on_read, self._left = reads, on_read, left
        self._import = c.wasmtime_extern_t()  # of kind 0, a function
        _func_new(self.context, _READ_TYPE.ptr(), on_read, None, None, addressof(self._import) + ITEM)

    def run(self, text: bytes, globals: int, fuel: int) -> Left:
        """Run the text of a program. globals: how many mutable ones there are. Raises Trapped."""
        self.begin(fuel)
        before = bytes(self.memory)
        if problem := self._answer(text):
            raise Trapped(problem.decode(errors="replace"))
        self._end_answer()
        self._look()
        parts = []
        for start in range(0, len(self.memory), _PART):
            place = slice(start, start + _PART)
            now = bytes(self.memory[place])
            if now != (before[place] or bytes(_PART)):
                parts.append((place, now))
        if len(parts) * _PART > LEFT_BYTES_MAX:
            raise Trapped(f"it leaves more than {LEFT_BYTES_MAX >> 20} MiB in the memory")
        values = (c.wasmtime_val_t * globals)()
        for value, item in zip(values, self._globals(globals), strict=True):
            global_get(self.context, addressof(item) + ITEM, addressof(value))
        return Left(len(self.memory), parts, values)

    def answer_read(self, read: ReadState, arguments: Any) -> None:
        """Put what the guest asks for into its memory. Raises Trapped, and what `read` raises."""
        found, fuel = read(self._text_at(*arguments[_FIELD : _FIELD + 8 : 4]), self._text_at(*arguments[_KEY : _KEY + 8 : 4]))
        self._get_fuel()
        left = self._room.fuel - fuel
        if left < 0:
            raise Trapped("", "steps")
        set_fuel(self.context, left)
        values, size = self._values, len(found)
        values[0] = values[4] = 0
        values[8], values[12] = 1, size
        if (error := self._allocate()) or self._room.trap:
            self._fail(error)
        start = values[0]
        self._part(start, size)[:] = found
        _TEXT.pack_into(self._part(arguments[_ANSWER], _TEXT.size), 0, start, size)

    def _imports(self) -> tuple[int | None, int]:
        return addressof(self._import), 1

    def _make(self) -> None:
        super()._make()
        if self._left is None:
            return
        size, parts, values = self._left
        grown = c_uint64()
        if error := _memory_grow(self.context, self._at + MEMORY, (size - len(self.memory)) // _MEMORY_UNIT, addressof(grown)):
            self._fail(error)
        self._look()
        self._size = size
        for place, content in parts:
            self.memory[place] = content
        for value, item in zip(values, self._globals(len(values)), strict=True):
            bind_global_set(self.context, addressof(item) + ITEM, addressof(value))()

    def _globals(self, count: int) -> Any:
        """The exports of the mutable ones."""
        items = (c.wasmtime_extern_t * count)()
        for place, item in enumerate(items):
            self.export(f"{GLOBAL}{place}".encode(), addressof(item))
        return items

    def _answer(self, request: bytes) -> bytes:
        reads = self._reads
        reads.instance = self
        try:
            return super()._answer(request)
        except Trapped as trap:
            if reads.error is None:
                raise Trapped("" if trap.limit else _TRAPPED, trap.limit) from None
            raise (Trapped(str(reads.error)) if isinstance(reads.error, Unreadable) else reads.error) from None
        finally:
            reads.instance = reads.error = None

    def _end_answer(self) -> None:
        """Let the guest free its answer. Each call would begin with less stack otherwise, and `Date.parse` fails then."""
        end = c.wasmtime_extern_t()
        self.export(b"cabi_post_handle", addressof(end))
        if (error := self._bound(addressof(end) + ITEM, 1)()) or self._room.trap:
            self._fail(error)

    def _text_at(self, start: int, size: int) -> str:
        return str(self._part(start, size), "utf-8")

    def _part(self, start: int, size: int) -> memoryview:
        memory = self.memory if start + size <= len(self.memory) else self._grown(start, size, "the interpreter")
        return memory[start : start + size]
