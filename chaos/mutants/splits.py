"""Mutants in shard splits."""

from __future__ import annotations

from typing import Any

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import SPLITS
from cluster.ids import DocumentId, LogIndex, ShardId
from cluster.node.core.replicas import lifecycle
from cluster.node.core.replicas.splits import SplitExecutor
from cluster.raft.messages import HardState, SnapshotMeta
from cluster.shard import split
from cluster.shard.model.document import LiveDocument
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.split_data import SplitStaging

MUTANTS, mutant = collector()


@mutant("documents that change while they are copied for a split are not copied again", SPLITS)
def split_copies_once(patch: Patch) -> None:
    patch.set(SplitStaging, "note", lambda staging, live: None)


@mutant("after a restart, commands run again for documents that have moved to the new shard", SPLITS)
def split_replays_what_left(patch: Patch) -> None:
    def get(cache: DocumentCache, space: str, key: str) -> LiveDocument:
        live = original(cache, space, key)
        return live if cache.owns(space, key) else LiveDocument(DocumentId(space, key))

    original = patch.set(DocumentCache, "get", get)


@mutant("a new shard's log starts at index 1 instead of at the entry that split the shard", SPLITS)
def split_counts_anew(patch: Patch) -> None:
    def found(shard: ShardId, generation: int, hard_state: HardState, meta: SnapshotMeta, *more: Any) -> None:
        first = SnapshotMeta(LogIndex(1), meta.term, meta.configuration)
        original(shard, generation, hard_state, first, *more)

    original = patch.set(split, "found_stored", found)


@mutant("only the leader of a new shard invites the other voters to create their replicas", SPLITS)
def split_invites_nobody_to_vote(patch: Patch) -> None:
    patch.set(lifecycle, "may_invite", lambda replica: replica.leads)


@mutant("a finished split is not reported, so the shard map never lists its child", SPLITS)
def split_not_reported(patch: Patch) -> None:
    patch.set(SplitExecutor, "_report_done", lambda splits, planned, child, now_ms: None)
