"""Mutants in the features that documents use, such as alarms, links and flows."""

from __future__ import annotations

from contextlib import nullcontext
from typing import Any

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import ALL, only
from chaos.sim.endings import has_endings
from chaos.sim.local_time import has_local_time
from cluster.documents.handlers.alarms import PendingHandlers
from cluster.documents.handlers.flows.values import VariableEncoder
from cluster.documents.handlers.links import DocumentLinks, Update
from cluster.documents.local_time.cron import Cron
from cluster.documents.runtime import Emission, ItemId
from cluster.node.core.clients.feeds import MergedChanges
from cluster.node.core.clients.partial_results import PartialResults
from cluster.node.core.clients.tallies import _Sum
from cluster.router.grpc.worker_leases import Worker
from cluster.shard.indexes.groups import RememberedGroups
from cluster.shard.indexes.indexer import Indexer
from cluster.shard.indexes.store import IndexStore
from cluster.shard.model.deduplication import DedupTable, DeliveryDecision
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.events import EventBuffer
from cluster.shard.model.outbox_queries import Fence
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.proposals.expiry import Expiry
from cluster.shard.reads.changes import Feed
from cluster.workers.ledger import Entry

MUTANTS, mutant = collector()


@mutant("a cancelled alarm still fires", only("clock"), checker="alarms")
def cancelled_alarm_rings(patch: Patch) -> None:
    patch.set(PendingHandlers, "cancel", lambda pending, what: int(what in pending._alarms))


@mutant(
    "a daily cron alarm fires twice when the clocks go back, and not at all when they skip its time",
    only(where=has_local_time),
    checker="local time",
)
def cron_follows_elapsed_time(patch: Patch) -> None:
    parse = Cron.__init__

    def as_hourly(cron: Cron, expression: str) -> None:
        parse(cron, expression)
        cron.is_hourly = True

    patch.set(Cron, "__init__", as_hourly)


@mutant("a worker calls a function again for an ask that it is still running", only("kiosk"), checker="kiosks")
def running_ask_runs_again(patch: Patch) -> None:
    patch.set(Entry, "call", lambda entry: nullcontext())


@mutant("a worker with a key receives the asks of other documents", only("kiosk"), checker="kiosks")
def key_of_worker_is_ignored(patch: Patch) -> None:
    def open_without_key(worker: Worker, request: Any) -> None:
        original(worker, request)
        worker._key = ""

    original = patch.set(Worker, "_open", open_without_key)


@mutant(
    "an event for one viewer is sent to all viewers",
    only("notes", where=lambda scenario: scenario.limits.principals > 2),
    checker="passing",
)
def whispers_heard_by_all(patch: Patch) -> None:
    def add(events: EventBuffer, live: Any, emitted: list[Emission]) -> None:
        original(events, live, [msgspec.structs.replace(emission, admits=None) for emission in emitted])

    original = patch.set(EventBuffer, "add", add)


@mutant("an update has the position at which the source was created", only("ledger", "counter", "mirror"), checker="links")
def position_of_the_creation(patch: Patch) -> None:
    def take(received: DocumentLinks, update: Update, index: int) -> None:
        original(received, Update(update.link, update.epoch, 1, update.hops, update.present, update.value), index)

    original = patch.set(DocumentLinks, "take", take)


def _judge_otherwise(patch: Patch, wrong: DeliveryDecision) -> None:
    """Let items run that should not for this reason."""

    def judge(heard: DedupTable, sender: str, item: ItemId, fence: Fence, epoch: int, senders_max: int) -> DeliveryDecision:
        decision: DeliveryDecision = original(heard, sender, item, fence, epoch, senders_max)
        return DeliveryDecision.RUN if decision is wrong else decision

    original = patch.set(DedupTable, "judge", judge)


@mutant("a message runs again if its acknowledgement is lost", only("purse", faults=ALL), checker="sends")
def item_runs_again(patch: Patch) -> None:
    _judge_otherwise(patch, DeliveryDecision.REPEAT)


@mutant("only the last of two increments by one principal counts", only("article"), checker="tallies")
def amounts_overwritten(patch: Patch) -> None:
    def takes(merged: _Sum, who: str, amount: int) -> bool:
        merged.by.pop(who, None)
        return bool(original(merged, who, amount))

    original = patch.set(_Sum, "takes", takes)


@mutant("a document's contribution is never updated after it is loaded", only("score"), checker="aggregates")
def first_value_kept(patch: Patch) -> None:
    def show(live: LiveDocument) -> bytes | None:
        shown: bytes | None = live.shown or original(live)
        return shown

    original = patch.set(LiveDocument, "show", show)


@mutant(
    "a new watcher gets the cached page of other watchers, without a query of the shards", only("score"), checker="live pages"
)
def newcomers_shown_an_old_page(patch: Patch) -> None:
    patch.set(PartialResults, "begin_round", lambda parts, now_ms: None)


@mutant(
    "the departure of a document's last viewer does not restart its period",
    only("erasures", where=has_endings),
    checker="endings",
)
def viewers_not_logged(patch: Patch) -> None:
    patch.set(Expiry, "_is_stale", lambda expiry, name, lifetime: False)


@mutant("an answer closes all open asks of its document", only("clock"), checker="asks")
def answer_closes_all_asks(patch: Patch) -> None:
    patch.set(PendingHandlers, "conclude", lambda pending, id: pending._close(list(pending._asks)))


@mutant(
    "a flow keeps a copy of a row",
    only("errand", where=lambda scenario: len(scenario.work) < 30, cache_bytes_max=1 << 20, entry_cost_ms=0.0),
    checker="flows",
)
def row_copied(patch: Patch) -> None:
    patch.set(VariableEncoder, "_path_of", lambda packing, value: None)


@mutant("a feed's cursor stays valid when a deployment changes which documents are withheld", only("score"), checker="feeds")
def cursor_ignores_masking(patch: Patch) -> None:
    patch.set(Feed, "basis", lambda feed, timeline, census, lacking: timeline)


@mutant("a feed says that it has caught up although a shard has more changes", only("score"), checker="feeds")
def feed_catches_up_early(patch: Patch) -> None:
    original = MergedChanges.result
    patch.set(MergedChanges, "result", lambda merged: original(merged) | {"more": False})


@mutant("an index keeps the words and rows that a document no longer has", only("score"), checker="indexes")
def old_postings_kept(patch: Patch) -> None:
    def change(store: IndexStore, batch: Any, start: bytes, old: set[bytes], new: set[bytes], end: bytes) -> None:
        original(store, batch, start, old & new, new, end)

    original = patch.set(IndexStore, "_change_keys", change)


@mutant("a ranked posting keeps its old weight", only("score"), checker="indexes")
def old_weights_kept(patch: Patch) -> None:
    def change(store: IndexStore, batch: Any, start: bytes, old: set[bytes], new: set[bytes], end: bytes) -> None:
        if start.startswith(b"P"):
            by_term = {posting.partition(b"\n")[0]: posting for posting in old}
            new = {by_term.get(posting.partition(b"\n")[0], posting) for posting in new}
        original(store, batch, start, old, new, end)

    original = patch.set(IndexStore, "_change_keys", change)


@mutant("a follower does not update the entries in its index", only("score"), checker="indexes")
def only_leaders_index(patch: Patch) -> None:
    def index(cache: DocumentCache, document: Any, live: Any, batch: Any) -> None:
        if cache.listener is not None or document.space not in cache.indexer.progress:
            original(cache, document, live, batch)

    original = patch.set(DocumentCache, "index", index)


@mutant("a leader does not read a remembered group again after it has changed", only("score"), checker="aggregates")
def remembered_groups_kept(patch: Patch) -> None:
    patch.set(RememberedGroups, "touch", lambda groups, entries: None)


@mutant("a shard's totals include the documents that a split has moved", only("score", "splits_ms"), checker="indexes")
def moved_documents_counted(patch: Patch) -> None:
    patch.set(Indexer, "_segment", lambda indexer, document, old: old.segment)
