"""Mutants in live queries: aggregates and index pages that clients watch."""

from __future__ import annotations

import math

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import SCORES
from cluster.documents.runtime import LiveResult
from cluster.documents.views.indexes import AffectedRange, Index
from cluster.foundation.session.operations import Failure, Reply
from cluster.node.core.clients.live_queries import LiveQueries
from cluster.node.core.clients.partial_results import PartialResults
from cluster.shard.reads.live_queries import LiveQueryRegistry
from cluster.shard.reads.totals import Totals, _SpaceTotals
from cluster.shard.reads.waiting_watches import Waiting

MUTANTS, mutant = collector()


@mutant("a page does not track the first row after it, so it reports a next page that no longer exists", SCORES)
def row_behind_the_page_ignored(patch: Patch) -> None:
    def reach(index: Index, asked: bytes, who: str) -> AffectedRange:
        wanted = index._order.range(asked, who)
        rows, behind = index._page(wanted)
        if behind is None:
            return AffectedRange(wanted.first, wanted.low, wanted.high)
        return (
            AffectedRange(wanted.first, rows[-1], wanted.high)
            if wanted.reverse
            else AffectedRange(wanted.first, wanted.low, behind)
        )

    patch.set(Index, "reach", reach)


@mutant("a waiting query is not redirected when its leader is replaced", SCORES)
def questions_kept_by_old_leaders(patch: Patch) -> None:
    def end(totals: Totals) -> list[Waiting]:
        original(totals)
        return []

    original = patch.set(Totals, "end", end)


@mutant("a recount of a space drops the queries that wait for its changes", SCORES)
def counted_again_without_who_waits(patch: Patch) -> None:
    patch.set(Totals, "_drop", lambda totals, name: totals._counts.pop(name, None))


@mutant("leaders evict a space without recent queries, although a query waits for its changes", SCORES)
def watched_space_forgotten(patch: Patch) -> None:
    def housekeep(totals: Totals) -> None:
        waiting: dict[int, tuple[_SpaceTotals, LiveQueryRegistry]] = {}
        for count in totals._counts.values():
            waiting[id(count)] = (count, count.standing)
            count.standing = LiveQueryRegistry()
        original(totals)
        for count, standing in waiting.values():
            count.standing = standing

    original = patch.set(Totals, "housekeep", housekeep)


@mutant("a page is delivered without the shards that have not responded", SCORES)
def missing_part_taken_for_empty(patch: Patch) -> None:
    def merge(parts: PartialResults, answer: LiveResult) -> bool:
        missing = {name: shard for name, shard in parts._shards.items() if shard.read is None}
        parts._shards = {name: shard for name, shard in parts._shards.items() if name not in missing}
        complete: bool = original(parts, answer)
        parts._shards |= missing
        return complete

    original = patch.set(PartialResults, "merge", merge)
    patch.set(PartialResults, "whole", property(lambda parts: any(shard.read is not None for shard in parts._shards.values())))


@mutant("a shard that has rejected one query is not queried again", SCORES)
def refusing_shard_given_up(patch: Patch) -> None:
    def take(parts: PartialResults, reply: Reply, answer: LiveResult, now_ms: float, next_ms: float) -> Failure | None:
        refusing = [shard for shard in parts._shards.values() if shard.asked == reply.id and reply.failure is not None]
        failure: Failure | None = original(parts, reply, answer, now_ms, next_ms)
        for shard in refusing:
            shard.ask_ms = math.inf
        return failure

    original = patch.set(PartialResults, "take", take)


@mutant("a new watcher gets the cached page of other watchers, without a query of the shards", SCORES)
def newcomers_shown_an_old_page(patch: Patch) -> None:
    patch.set(PartialResults, "begin_round", lambda parts, now_ms: None)


@mutant("a gateway ignores credit for the watch of a live query", SCORES)
def live_query_gets_no_credit(patch: Patch) -> None:
    patch.set(LiveQueries, "grant", lambda queries, number, watch, credit_bytes: None)
