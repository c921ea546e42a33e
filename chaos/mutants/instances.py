"""A mutant in the reuse of WebAssembly instances between calls."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import only
from chaos.plans.operations import WASM_SPACES
from cluster.documents.wasm.engine.instance import Instance

MUTANTS, mutant = collector()


@mutant("the fuel of the start function counts only for the first call", only(*WASM_SPACES), checker="fresh instances")
def start_is_free(patch: Patch) -> None:
    def begin(instance: Instance, fuel: int) -> None:
        original(instance, fuel)
        instance.begun = 0

    original = patch.set(Instance, "begin", begin)
