"""WebAssembly documents that report any state left over from earlier calls of their module.

There must be none, even though nodes reuse instances. All nodes of a run share one process and its cached instances, so a call
sees whatever the previous call left, on any node. `chaos.checkers.fresh_instances` repeats each call in a fresh instance.

There are three modules. The second also modifies its table, so its instances must never be reused. The third is a JavaScript
program, which reads the document while it runs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

import msgspec

from chaos import documents
from chaos.plans.operations import WASM_SPACES
from cluster.documents.deploy import bundle as bundles
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.wasm_loading import CompiledManifest
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.wasm.compiling import engine
from cluster.documents.wasm.guest import CallOutcome, Guest, Program, ReadState

if TYPE_CHECKING:
    from chaos.plans.operations import ScheduledOperation

TRAPS: Final = ("unreachable", "accessed the clock")
"""The traps with which the modules' `fail` functions end."""
_TEXT: Final = Path(documents.__file__).with_name("remains.wat")
_CHANGES_TABLE: Final = ("(nop)", "(table.set (i32.const 0) (ref.func $two))")
_NEVER_KEPT: Final = ('(export "memory")', '(export "memory") (export "moot:never")')
"""Modules with such an export have a fresh instance for each call (`cluster.documents.wasm.engine.reusable`). It
costs no fuel.
"""
_MANIFEST: Final[dict[str, Any]] = {
    "document": "Remains",
    "module": "remains.wasm",
    "gate": "anyone",
    "fields": {"found": {"type": "str", "default": "", "visible": "public"}},
    "messages": {"look": {}, "fail": {}, "grow": {}},
}
_PROGRAM: Final = _TEXT.with_suffix(".js")
_MANIFEST_OF_PROGRAM: Final = _MANIFEST | {
    "module": "remains.js",
    "fields": _MANIFEST["fields"] | {"total": {"type": "int", "default": 0}},
    "views": {"twice": {"result": "int"}},
}


class RecordedCall(NamedTuple):
    """A recorded WebAssembly call, with its request and its outcome.

    again: repeats the call in a fresh instance.
    """

    request: bytes
    ended: CallOutcome
    again: Callable[[], CallOutcome]


class RecordingGuest:
    """A wrapper around a WebAssembly module that records its calls, so that a checker can repeat them in fresh instances.

    calls: the calls that have not been checked yet.
    """

    manifest = _MANIFEST

    def __init__(self, text: str) -> None:
        self.module = _assembled(text)
        self._fresh: Guest = engine().compile_module(_assembled(text.replace(*_NEVER_KEPT)))
        self.engine = self._fresh.engine
        self.calls: list[RecordedCall] = []
        self._kept: Guest = self._fresh

    def begin(self) -> None:
        """Reset the module for a new run."""
        self._kept = engine().compile_module(self.module)
        self.calls.clear()

    def call(self, request: bytes, fuel: int) -> CallOutcome:
        """See Guest."""
        ended = self._kept.call(request, fuel)
        self.calls.append(RecordedCall(request, ended, lambda: self._fresh.call(request, fuel)))
        return ended


class RecordingProgram(Program):
    """A wrapper around a JavaScript program that records its calls, so that a checker can repeat them.

    A repeated call runs in a freshly loaded program, and reads the same state as the original call.
    """

    manifest = _MANIFEST_OF_PROGRAM

    def __init__(self, text: bytes) -> None:
        self.module = text
        self.calls: list[RecordedCall] = []
        self.begin()

    def begin(self) -> None:
        """Reset the program for a new run."""
        self._kept: Program = engine().compile_module(self.module)
        self.engine = self._kept.engine
        self.calls.clear()

    def call(self, request: bytes, fuel: int, read: ReadState) -> CallOutcome:
        """See Program."""
        found: dict[tuple[str, str], tuple[bytes, int]] = {}

        def remembered(field: str, key: str) -> tuple[bytes, int]:
            found[field, key] = read(field, key)
            return found[field, key]

        def again() -> CallOutcome:
            fresh: Program = engine().compile_module(self.module)
            return fresh.call(request, fuel, lambda field, key: found.get((field, key), (b"", 0)))

        ended = self._kept.call(request, fuel, remembered)
        self.calls.append(RecordedCall(request, ended, again))
        return ended


Watched: TypeAlias = RecordingGuest | RecordingProgram


def can_run() -> bool:
    """Whether the engine is installed: it is an extra of the package. Without it, seeds have no such documents."""
    return find_spec("wasmtime") is not None


def begin(work: Iterable[ScheduledOperation]) -> dict[str, Watched]:
    """Begin a run. Returns the modules that it uses, by space."""
    if not any(each.space in WASM_SPACES for each in work):
        return {}
    _compiled()
    for guest in _guests().values():
        guest.begin()
    return _guests()


@cache
def _guests() -> dict[str, Watched]:
    """The modules, by space."""
    text = _TEXT.read_text()
    guests = RecordingGuest(text), RecordingGuest(text.replace(*_CHANGES_TABLE)), RecordingProgram(_PROGRAM.read_bytes())
    return dict(zip(WASM_SPACES, guests, strict=True))


@cache
def spaces() -> dict[str, bytes]:
    """The bundles that must be deployed, by space."""
    return {
        space: bundles.Bundle(
            "document", (("document.json", msgspec.json.encode(guest.manifest)), (guest.manifest["module"], guest.module))
        ).encode()
        for space, guest in _guests().items()
    }


@cache
def _compiled() -> list[DocumentProgram]:
    """The compiled programs. They are cached, so that all simulated nodes share them and use the recording wrappers."""
    loaded = []
    for space, data in spaces().items():
        code = CompiledManifest(bundles.decode(data), bundles.code_hash(data), _guests()[space])
        loaded.append(BundleLoader().load(code))
    return loaded


def _assembled(text: str) -> bytes:
    wasmtime: Any = import_module("wasmtime")
    return bytes(wasmtime.wat2wasm(text))
