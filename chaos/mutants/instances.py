"""Mutants in the reuse of WebAssembly instances between calls."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import REMAINS
from cluster.documents.api.document import Document
from cluster.documents.views.evaluator import ReadTrackingRoot
from cluster.documents.wasm.engine import instance_cache, program_instance, reusable
from cluster.documents.wasm.engine.instance import Instance
from cluster.documents.wasm.engine.instance_cache import _ReusableInstance
from cluster.documents.wasm.engine.interpreter import JavaScript
from cluster.documents.wasm.engine.pages import DirtyPageTracker
from cluster.documents.wasm.guest import CallOutcome, ReadState
from cluster.documents.wasm.programs import ProgramFunction

MUTANTS, mutant = collector()


@mutant("a memory page that was initially zero is not reset", REMAINS)
def page_not_written_back(patch: Patch) -> None:
    def restore(pages: DirtyPageTracker) -> None:
        zeros = [(place, bytes(content)) for place, content in pages._runs if not any(content)]
        written = [bytes(pages._memory[place]) for place, _ in zeros]
        original(pages)
        for (place, _), content in zip(zeros, written, strict=True):
            pages._memory[place] = content

    original = patch.set(DirtyPageTracker, "restore", restore)


@mutant("mutable globals keep what the last call left", REMAINS)
def global_not_reset(patch: Patch) -> None:
    patch.set(instance_cache, "bind_global_set", lambda *given: lambda: None)


@mutant("the fuel of the start function counts only for the first call", REMAINS)
def start_is_free(patch: Patch) -> None:
    def begin(instance: Instance, fuel: int) -> None:
        original(instance, fuel)
        instance.begun = 0

    original = patch.set(Instance, "begin", begin)


@mutant("an instance is reused in the state in which a trap left it", REMAINS)
def kept_after_a_trap(patch: Patch) -> None:
    def call(instance: _ReusableInstance, request: bytes, fuel: int) -> tuple[CallOutcome, bool]:
        ended, fits = original(instance, request, fuel)
        return ended, fits or bool(ended.trap)

    original = patch.set(_ReusableInstance, "call", call)


@mutant("an instance is kept though its memory has grown", REMAINS)
def kept_after_growing(patch: Patch) -> None:
    patch.set(Instance, "has_grown", lambda instance: False)


@mutant("instances of modules that change their tables are kept", REMAINS)
def kept_with_a_changed_table(patch: Patch) -> None:
    patch.set(reusable, "_is_harmless", lambda body: True)


@mutant("every call of a program reads the state of its first call", REMAINS)
def reads_for_another_call(patch: Patch) -> None:
    def call(program: JavaScript, request: bytes, fuel: int, read: ReadState) -> CallOutcome:
        before = program._reads.read
        return original(program, request, fuel, read if before is program_instance._too_early else before)  # type: ignore[no-any-return]

    original = patch.set(JavaScript, "call", call)


@mutant("a program's view is not recomputed when the state that it read changes", REMAINS)
def reads_not_noticed(patch: Patch) -> None:
    def read(function: ProgramFunction, document: Document, name: str, key: str) -> bytes:
        root = document._moot_root
        noticed = set(root.fields) if isinstance(root, ReadTrackingRoot) else set()
        found = original(function, document, name, key)
        if isinstance(root, ReadTrackingRoot):
            root.fields = noticed
        return found  # type: ignore[no-any-return]

    original = patch.set(ProgramFunction, "_read", read)
