"""Mutants that let a stale copy of a link decide on access. Each runs against one cell of `chaos/privacy/revocation/`."""

from __future__ import annotations

from typing import Any

from chaos.mutants.mutant import Patch, collector
from cluster.documents.declaration import link_uses
from cluster.documents.execution import instance
from cluster.shard.indexes.indexer import Indexer
from cluster.shard.indexes.store import IndexStore
from cluster.shard.model.link_freshness import AccessChecks, LinkFreshness
from cluster.shard.proposals.batching import builder
from cluster.shard.proposals.links import Links
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.subscribers import Subscribers

MUTANTS, mutant = collector()


@mutant(
    "the first read after loading does not wait for the links", checker="revocation", case="linked gate/read/healthy/evicted"
)
def first_read_trusts_the_copy(patch: Patch) -> None:
    patch.set(AccessChecks, "check_links", lambda checks, live, operation: None)


@mutant("the first command after loading does not wait for the links", case="linked gate/deletion/healthy/restarted")
def first_command_trusts_the_copy(patch: Patch) -> None:
    patch.set(builder, "_READS_LINKS", frozenset())


@mutant("only the links that the gate reads are confirmed", case="linked row policy/new watch/healthy/evicted")
def only_the_gate_is_analyzed(patch: Patch) -> None:
    patch.set(link_uses, "_view_deciders", lambda declaration: iter([]))


@mutant("a handler reads links that are not confirmed", case="linked handler/write/healthy/evicted")
def handler_trusts_the_copy(patch: Patch) -> None:
    patch.set(link_uses._HandlerLinks, "of_request", lambda links, channel, payload: links._gate)


@mutant(
    "every message waits for the links of all handlers", checker="availability", case="linked handler/http/cut off/in memory"
)
def message_waits_for_all_links(patch: Patch) -> None:
    patch.set(link_uses._HandlerLinks, "of_request", lambda links, channel, payload: links.all)


@mutant("a copy counts as confirmed when its source does not respond", case="linked gate/read/cut off/restarted")
def silence_confirms_the_copy(patch: Patch) -> None:
    def open_link(freshness: LinkFreshness, name: Any, link: str, *, has_value: bool) -> None:
        original(freshness, name, link, has_value=False)

    original = patch.set(LinkFreshness, "open", open_link)


@mutant("an update that a frozen document cannot store confirms its copy", case="linked allow/http/frozen/in memory")
def unstored_update_confirms_the_copy(patch: Patch) -> None:
    patch.set(Links, "_retry_stuck", lambda links, number, follow, payload: links._settle(number, follow))


@mutant("a full document silently drops a longer update", case="linked gate/open watch/full/in memory")
def full_document_drops_the_update(patch: Patch) -> None:
    patch.set(instance, "SPARE_BYTES", 0)
    unstored_update_confirms_the_copy(patch)


@mutant("watches continue when a link goes stale", case="linked field policy/open watch/frozen/in memory")
def stale_link_keeps_its_watches(patch: Patch) -> None:
    patch.set(Fanout, "end_viewers", lambda fanout, name, error, turn, lost=False: None)


@mutant("the links of an index are not followed while documents are idle", case="linked index/query/healthy/restarted")
def idle_index_keeps_its_readers(patch: Patch) -> None:
    patch.set(IndexStore, "differing", lambda store, link, digest: iter([]))


@mutant("an index lists a document whose link is stale", case="linked index/query/frozen/in memory")
def stale_document_stays_listed(patch: Patch) -> None:
    patch.set(Indexer, "amend", lambda indexer, batch, document, is_stale=None: None)


@mutant("a scope decides with links that are not confirmed", case="linked scope/open query/cut off/in memory")
def scope_trusts_the_copy(patch: Patch) -> None:
    decide = Subscribers._decide
    patch.set(Subscribers, "_decide", lambda *given: (decide(*given)[0], 0))


@mutant("an export is computed from links that are not confirmed", case="linked export/new link/healthy/evicted")
def export_trusts_the_copy(patch: Patch) -> None:
    patch.set(Subscribers, "_doubt", lambda subscribers, live: (0, False))


@mutant("a document's subscribers do not keep its links followed", case="relayed gate/relayed read/healthy/evicted")
def idle_relay_misses_the_update(patch: Patch) -> None:
    patch.set(Subscribers, "depends_on_links", lambda subscribers, name: False)


@mutant("a handler waits for a link with `stale_ok`", checker="availability", case="linked view/read/cut off/in memory")
def handler_waits_for_the_last_value(patch: Patch) -> None:
    patch.set(link_uses._LinkReaders, "links", link_uses._LinkReaders.all_links)


@mutant("an export passes on a link with `stale_ok` as current", case="relayed last value/relayed read/cut off/in memory")
def export_trusts_the_last_value(patch: Patch) -> None:
    patch.set(link_uses._LinkReaders, "all_links", link_uses._LinkReaders.links)
