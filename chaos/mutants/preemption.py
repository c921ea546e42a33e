"""Mutants in the handling of busy documents and paused loads."""

from __future__ import annotations

from dataclasses import replace

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import SHORT_LOGS, Reach, only, steady
from chaos.sim.batch import Suite
from chaos.sim.focused.tracks import outages
from cluster.foundation.session.operations import Operation
from cluster.ids import DocumentId
from cluster.shard import preemption
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import LiveDocument
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.split_data import SplitStaging
from cluster.shard.reads.reader import Reader
from cluster.shard.replica import ShardReplica
from cluster.shard.scheduling.busy import BusyState
from cluster.shard.waiting.set_aside import UnansweredReads

MUTANTS, mutant = collector()


def _with_pauses(reach: Reach) -> Reach:
    suite = Suite(lambda seed: replace(reach.suite.draw(seed), pauses=True), "", ())
    return Reach(f"{reach.name}, pauses", suite, reach.admits)


@mutant("a split does not copy the changes of a command that was paused", _with_pauses(only("ledger", "splits_ms")))
def split_misses_a_paused_command(patch: Patch) -> None:
    def note(staging: SplitStaging, live: LiveDocument) -> None:
        if live.id not in staging._cache.unready.busy:
            mark(staging, live)

    def resume_use(replica: ShardReplica, busy: BusyState, turn: ReadyBuilder) -> None:
        on_change, replica.cache.on_change = replica.cache.on_change, None
        resume(replica, busy, turn)
        replica.cache.on_change = on_change

    mark = patch.set(SplitStaging, "note", note)
    resume = patch.set(preemption, "_resume_use", resume_use)


@mutant("a snapshot omits the unsaved commands of a busy document", _with_pauses(steady(outages, **SHORT_LOGS)))
def snapshot_overlooks_a_busy_document(patch: Patch) -> None:
    patch.set(BusyState, "first_unsaved", property(lambda busy: busy.lacked))


@mutant("a busy document is read from its checkpoint", _with_pauses(only("ledger")))
def busy_document_read_from_disk(patch: Patch) -> None:
    def find(cache: DocumentCache, space: str, key: str, waits: bool = False) -> LiveDocument | None:
        found: LiveDocument | None
        found = (
            cache._load_stored(DocumentId(space, key))
            if (space, key) in cache.unready.busy
            else before(cache, space, key, waits)
        )
        return found

    def start_code(reader: Reader, live: LiveDocument, operation: Operation, unanswered: UnansweredReads) -> None:
        if live.id not in reader._cache.unready.busy:
            ask_scheduler(reader, live, operation, unanswered)

    before = patch.set(DocumentCache, "find", find)
    ask_scheduler = patch.set(Reader, "_start_code", start_code)


@mutant("a document that is being loaded is taken for a new one", _with_pauses(only("ledger", cache_bytes_max=1)))
def loading_document_taken_for_new(patch: Patch) -> None:
    def load(cache: DocumentCache, document: DocumentId, waits: bool = False) -> LiveDocument:
        is_paused = waits and document in cache.unready.loads and cache.unready.loads[document].fiber is not None
        found: LiveDocument = LiveDocument(document) if is_paused else before(cache, document, waits)
        return found

    before = patch.set(DocumentCache, "_load", load)
