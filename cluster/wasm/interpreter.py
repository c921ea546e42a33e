"""Programs: modules that are texts in JavaScript. One interpreter runs all of them; `interpreters` has it.

The text runs once, when a node loads it, and its value is the function that answers requests. Every call begins with what the
text has left in the memory. So nothing that a call changes, not even `Object.prototype`, is there in the next one.
"""

from __future__ import annotations

from functools import partial
from importlib.resources import files
from typing import Any, Final

import zstandard

from cluster.documents.wasm.guest import PROGRAM_FUEL_PER_STEP, Ended, Program, ReadState, UnfitModule
from cluster.wasm.core_module import CoreModule, compiled_module, core_engine, open_globals
from cluster.wasm.kept import Instances, address_of
from cluster.wasm.program_instance import OnRead, ProgramInstance, Reads
from cluster.wasm.settings import Trapped, wasmtime

INTERPRETERS: Final = {3: "quickjs-4d8bbc2d"}
"""By the first format of bundles that each runs. Their names are their hashes, because a replay takes equal steps for ever."""
START_STEPS_MAX: Final = 1_000_000
"""For the text of a program: enough for a megabyte with the packages that are in it. No document pays for them."""

_modules: Final[dict[str, Any]] = {}
"""Compiled interpreters by their names."""


class JavaScript(Program):
    """See documents/wasm/guest.py. module: the interpreter's native code, which all programs share."""

    __slots__ = ("_instances", "_module", "_reads", "engine")

    def __init__(self, text: bytes, interpreter: str, module: Any) -> None:
        """Raises UnfitModule if the text does not run."""
        try:
            text.decode()
        except UnicodeDecodeError:
            raise UnfitModule("it is neither WebAssembly nor a text in JavaScript") from None
        self.engine = f"{CoreModule.engine} {interpreter}"
        self._module = module
        self._reads = Reads()
        globals = open_globals(module)
        assert globals is not None, "the interpreter was built so that it can be kept"
        new = partial(ProgramInstance, reads=self._reads, on_read=OnRead(self._reads.on_read))
        try:
            left = new(address_of(core_engine()), address_of(module)).run(
                text, globals, START_STEPS_MAX * PROGRAM_FUEL_PER_STEP
            )
        except Trapped as error:
            told = f"it takes more than {START_STEPS_MAX} steps, or calls itself too often" if error.limit else error
            raise UnfitModule(f"it does not run: {told}") from None
        self._instances = Instances(core_engine(), module, globals, partial(new, left=left))

    @staticmethod
    def cache_key(format: int) -> str:
        """Names the native code of the interpreter. Raises UnfitModule."""
        return f"{CoreModule.cache_key} {_interpreter_for(format)}"

    @classmethod
    def compile(cls, text: bytes, format: int) -> JavaScript:
        """Raises UnfitModule."""
        name = _interpreter_for(format)
        if name not in _modules:
            _modules[name] = compiled_module(interpreter(name))
        return cls(text, name, _modules[name])

    @classmethod
    def load(cls, text: bytes, native: bytes, format: int) -> JavaScript:
        """Raises UnfitModule or WasmtimeError."""
        name = _interpreter_for(format)
        if name not in _modules:
            _modules[name] = wasmtime.Module.deserialize(core_engine(), native)
        return cls(text, name, _modules[name])

    def native(self) -> bytes:
        """The interpreter as code of this processor."""
        return bytes(self._module.serialize())

    def call(self, request: bytes, fuel: int, read: ReadState) -> Ended:
        """See documents/wasm/guest.py."""
        self._reads.read = read
        return self._instances.call(request, fuel)


def interpreter(name: str) -> bytes:
    """An interpreter, as WebAssembly."""
    packed = (files(__package__) / "interpreters" / f"{name}.wasm.zst").read_bytes()
    return zstandard.ZstdDecompressor().decompress(packed)


def _interpreter_for(format: int) -> str:
    """Raises UnfitModule."""
    first = max((first for first in INTERPRETERS if first <= format), default=None)
    if first is None:
        raise UnfitModule("it is neither a core module nor a component of WebAssembly")
    return INTERPRETERS[first]
