"""Mutants that let a failure widen access. Each runs against one trial of `chaos/privacy/narrowing/`."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from cluster.documents.execution.instance import DocumentInstance
from cluster.shard.model.code.program_cache import ProgramCache

MUTANTS, mutant = collector()


@mutant("a document that cannot say counts as saying no", checker="narrowing", case="narrowing/1")
def abstention_counts_as_no(patch: Patch) -> None:
    verdict = DocumentInstance.verdict
    patch.set(DocumentInstance, "verdict", lambda *given: verdict(*given) is True)


@mutant("a document whose upgrade has failed keeps its old policies", checker="narrowing", case="narrowing/40")
def failed_upgrade_keeps_the_old_rules(patch: Patch) -> None:
    patch.set(ProgramCache, "changed_outlets", lambda programs, code_hash, deployed: frozenset())
