"""Mutants in documents that expire or delete themselves."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import ENDINGS
from cluster.shard.model import document
from cluster.shard.proposals.expiry import Expiry

MUTANTS, mutant = collector()


@mutant("the departure of a document's last viewer does not restart its period", ENDINGS)
def viewers_not_logged(patch: Patch) -> None:
    patch.set(Expiry, "_is_stale", lambda expiry, name, lifetime: False)


@mutant("the end of a period is not indexed, so a new leader never deletes an idle document", ENDINGS)
def expiry_not_indexed(patch: Patch) -> None:
    patch.set(document, "first_due_ms", lambda alarm_ms, lifetime: alarm_ms)
