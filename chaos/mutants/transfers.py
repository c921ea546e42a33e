"""Mutants in the export, import and restore of spaces."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import TRANSFERS
from cluster.documents.execution import repairs
from cluster.shard.apply import forks, imports
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.proposals import batcher
from cluster.shard.reads import export_pages
from cluster.shard.reads.export_pages import ExportedDocument

MUTANTS, mutant = collector()


@mutant("an export reads stored checkpoints, which lack the latest commands", TRANSFERS)
def export_of_stale_checkpoints(patch: Patch) -> None:
    def exported(cache: DocumentCache, space: str, key: str, body: bytes) -> ExportedDocument | None:
        document: ExportedDocument | None = original(cache, space, key, body)
        if document is not None and body:
            document.state = decode_record(body).state or document.state
        return document

    original = patch.set(export_pages, "exported", exported)


@mutant("an import replaces an existing document", TRANSFERS)
def import_over_a_document(patch: Patch) -> None:
    patch.set(imports, "_check_absent", lambda live, order: None)


@mutant("an import drops pending alarms, as a fork does", TRANSFERS)
def import_drops_alarms(patch: Patch) -> None:
    patch.set(imports, "adopted", lambda program, document, state: forks.disarmed(state))


@mutant("the dry run of a restore is logged like a real run", TRANSFERS)
def dry_run_restores(patch: Patch) -> None:
    patch.set(batcher, "_COPIES", frozenset())


@mutant("a restore is acknowledged, but writes no field", TRANSFERS)
def restore_writes_nothing(patch: Patch) -> None:
    patch.set(repairs, "_changed_fields", lambda root, state, load: {})
