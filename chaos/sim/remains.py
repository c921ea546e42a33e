"""Documents in WebAssembly that tell what earlier calls of their module have left behind. It must be nothing, though nodes keep
instances for the next call.

All nodes of a run are in one process and share what it keeps. So a call of one node meets whatever the last one left, of
whichever node. `chaos.checkers.fresh_instances` makes each call again.

There are three modules. The second one also changes its table, so no instance of it may be kept. The third one is a program in
JavaScript, which reads the document while it runs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

import msgspec

from chaos.sim import documents
from cluster.documents.deploy import bundle as bundles
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.wasm.guest import Ended, Guest, Program, ReadState, engine
from cluster.documents.wasm.loading import CompiledManifest

if TYPE_CHECKING:
    from chaos.sim.workload import Work

SPACES: Final = ("remains", "remains_of_tables", "remains_of_programs")
TRAPS: Final = ("unreachable", "accessed the clock")
"""How their functions `fail` end."""
_TEXT: Final = Path(documents.__file__).with_name("remains.wat")
_CHANGES_TABLE: Final = ("(nop)", "(table.set (i32.const 0) (ref.func $two))")
_NEVER_KEPT: Final = ('(export "memory")', '(export "memory") (export "moot:never")')
"""Modules with such an export have a fresh instance for each call (`cluster.wasm.reusable`). It costs no fuel."""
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


class WatchedCall(NamedTuple):
    """A call that was made. again: makes it in a fresh instance."""

    request: bytes
    ended: Ended
    again: Callable[[], Ended]


class WatchedGuest:
    """A module that remembers its calls.

    calls: those that were not taken yet.
    """

    manifest = _MANIFEST

    def __init__(self, text: str) -> None:
        self.module = _assembled(text)
        self._fresh: Guest = engine().compile_module(_assembled(text.replace(*_NEVER_KEPT)))
        self.engine = self._fresh.engine
        self.calls: list[WatchedCall] = []
        self._kept: Guest = self._fresh

    def begin(self) -> None:
        """Begin a run, without what earlier ones have left."""
        self._kept = engine().compile_module(self.module)
        self.calls.clear()

    def call(self, request: bytes, fuel: int) -> Ended:
        """See Guest."""
        ended = self._kept.call(request, fuel)
        self.calls.append(WatchedCall(request, ended, lambda: self._fresh.call(request, fuel)))
        return ended


class WatchedProgram(Program):
    """The same for a program. It is made again as on a node that has just loaded it, and is given what it has read."""

    manifest = _MANIFEST_OF_PROGRAM

    def __init__(self, text: bytes) -> None:
        self.module = text
        self.calls: list[WatchedCall] = []
        self.begin()

    def begin(self) -> None:
        """See WatchedGuest."""
        self._kept: Program = engine().compile_module(self.module)
        self.engine = self._kept.engine
        self.calls.clear()

    def call(self, request: bytes, fuel: int, read: ReadState) -> Ended:
        """See Program."""
        found: dict[tuple[str, str], tuple[bytes, int]] = {}

        def remembered(field: str, key: str) -> tuple[bytes, int]:
            found[field, key] = read(field, key)
            return found[field, key]

        def again() -> Ended:
            fresh: Program = engine().compile_module(self.module)
            return fresh.call(request, fuel, lambda field, key: found.get((field, key), (b"", 0)))

        ended = self._kept.call(request, fuel, remembered)
        self.calls.append(WatchedCall(request, ended, again))
        return ended


Watched: TypeAlias = WatchedGuest | WatchedProgram


def can_run() -> bool:
    """Whether the engine is installed: it is an extra of the package. Without it, seeds have no such documents."""
    return find_spec("wasmtime") is not None


def begin(work: Iterable[Work]) -> dict[str, Watched]:
    """Begin a run. Returns the modules that it uses, by space."""
    if not any(each.space in SPACES for each in work):
        return {}
    _compiled()
    for guest in _guests().values():
        guest.begin()
    return _guests()


@cache
def _guests() -> dict[str, Watched]:
    """The modules, by space."""
    text = _TEXT.read_text()
    guests = WatchedGuest(text), WatchedGuest(text.replace(*_CHANGES_TABLE)), WatchedProgram(_PROGRAM.read_bytes())
    return dict(zip(SPACES, guests, strict=True))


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
    """The code. While this process keeps it, all nodes use it, and so the watched modules."""
    loaded = []
    for space, data in spaces().items():
        code = CompiledManifest(bundles.decode(data), bundles.code_hash(data), _guests()[space])
        loaded.append(BundleLoader().load(code))
    return loaded


def _assembled(text: str) -> bytes:
    wasmtime: Any = import_module("wasmtime")
    return bytes(wasmtime.wat2wasm(text))
