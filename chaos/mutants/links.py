"""Mutants in links, a document's copies of other documents' exports."""

from __future__ import annotations

import math
from typing import Any

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import LINKS, LINKS_IN_RINGS, LINKS_THAT_WAKE, TOO_MANY_LINKS
from cluster.documents.api.document import Document
from cluster.documents.declaration.links import Linked
from cluster.documents.handlers.links import LINKS_FIELD, DocumentLinks, Update, decode_update
from cluster.ids import ShardId
from cluster.node.core.clients.document_streams import DocumentStreams
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.proposals import links
from cluster.shard.proposals.leader_task import LeaderTask
from cluster.shard.reads.subscribers import Subscribers

MUTANTS, mutant = collector()


@mutant("a document keeps the copy of its previous link target", LINKS)
def former_source_shown(patch: Patch) -> None:
    def sources(link: Linked, document: Document) -> dict[str, str]:
        found: dict[str, str] = original(link, document)
        received = document._moot_root.get(LINKS_FIELD)
        return {key: next(iter(received), source) if source not in received else source for key, source in found.items()}

    original = patch.set(Linked, "sources", sources)


@mutant("the deletion of a link's source is not propagated", LINKS)
def absence_not_told(patch: Patch) -> None:
    def lacks(received: DocumentLinks, payload: bytes) -> bool:
        return b'"present":true' in payload and bool(original(received, payload))

    original = patch.set(DocumentLinks, "lacks", lacks)


@mutant("a value that changes while an earlier update is in flight is never sent", LINKS)
def changed_meanwhile(patch: Patch) -> None:
    def grant(subscribers: Subscribers, stream: Any, watch: int, credit_bytes: int) -> None:
        name = subscribers._by_stream.get(stream, {}).get(watch)
        if name is not None:
            subscribers._by_document[name][(stream, watch)].credit_bytes += credit_bytes

    patch.set(Subscribers, "grant", grant)


@mutant("an update has the position at which the source was created", LINKS)
def position_of_the_creation(patch: Patch) -> None:
    def take(received: DocumentLinks, update: Update, index: int) -> None:
        original(received, Update(update.link, update.epoch, 1, update.hops, update.present, update.value), index)

    original = patch.set(DocumentLinks, "take", take)


@mutant("a new leader does not know which idle documents must receive link updates", LINKS_THAT_WAKE)
def sleepers_forgotten(patch: Patch) -> None:
    patch.set(DocumentCache, "woken", lambda cache, after, limit: [])


@mutant("a cycle of linked documents is never throttled", LINKS_IN_RINGS)
def ring_never_slows(patch: Patch) -> None:
    patch.set(links, "pause_after", lambda hops: 0.0)


@mutant("a throttled update is dropped, so a cycle of links stops", LINKS_IN_RINGS)
def paused_update_forgotten(patch: Patch) -> None:
    def schedule(leader_task: links.Links, number: int, follow: Any) -> None:
        if not links.pause_after(decode_update(follow.update).hops):
            original(leader_task, number, follow)

    original = patch.set(links.Links, "_schedule", schedule)


@mutant("documents with too many links rotate their subscriptions without a pause", TOO_MANY_LINKS)
def turns_without_a_pause(patch: Patch) -> None:
    def open_next(leader_task: links.Links, now_ms: float) -> None:
        original(leader_task, now_ms)
        leader_task._open_ms = -math.inf

    original = patch.set(links.Links, "_open", open_next)


@mutant("the watches of links never get more credit", LINKS)
def links_get_no_credit(patch: Patch) -> None:
    def carry_out(streams: DocumentStreams, shard: ShardId, task: LeaderTask, now_ms: float) -> None:
        task.grants = []
        original(streams, shard, task, now_ms)

    original = patch.set(DocumentStreams, "_carry_out", carry_out)
