"""Mutants in diagnoses, recoveries and restores."""

from __future__ import annotations

import math
from typing import Any

from msgspec.structs import replace

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import episode, focused
from cluster.errors import ApplyHalted
from cluster.ids import LogIndex, NodeId
from cluster.node.core.archiving.archiver import Archiver
from cluster.node.core.archiving.audit import Auditor
from cluster.node.core.archiving.confirmations import Confirmations
from cluster.node.core.archiving.scrub import Scrubber
from cluster.node.restore.catalog import catalog
from cluster.shard.apply.applier import Applier
from cluster.shard.archive_progress import LogHold
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.recovery import planner as planner
from cluster.shard.recovery import ranges
from cluster.shard.recovery.sources import Sources
from cluster.shard.replica import ShardReplica
from cluster.tools.admin import recovery_safety
from cluster.tools.status.model import ClusterModel

MUTANTS, mutant = collector()


@mutant("copies on one host count as protection against its loss", episode("status-of-one-host"), checker="diagnoses")
def shared_host_overlooked(patch: Patch) -> None:
    patch.set(ClusterModel, "vital_hosts", property(lambda cluster: []))


@mutant("a halt does not name its command, so the operator cannot isolate it", episode("all-replicas-halt"), checker="repairs")
def halt_without_a_remedy(patch: Patch) -> None:
    def apply(applier: Applier, *arguments: Any, **options: Any) -> Any:
        try:
            return before(applier, *arguments, **options)
        except ApplyHalted as error:
            raise ApplyHalted(error.message) from error

    before = patch.set(Applier, "apply", apply)


@mutant("a replica that halts within an entry saves its documents", episode("halt-within-entry"), checker="states")
def half_an_entry_saved(patch: Patch) -> None:
    def apply(applier: Applier, index: LogIndex, payload: bytes, origins: Any, turn: ReadyBuilder, *more: Any) -> Any:
        unsaved = list(applier._cache.unsaved.values())
        try:
            return before(applier, index, payload, origins, turn, *more)
        except ApplyHalted:
            for live in unsaved:
                applier._cache.save(live, turn.batch)
            raise

    before = patch.set(Applier, "apply", apply)


@mutant("a survivor from before a split keeps the range of the new shard", episode("missed-split"), checker="owners")
def survivor_cedes_nothing(patch: Patch) -> None:
    patch.set(ranges._RangeSweep, "_cede", lambda walk, child, at, *, creates: None)


@mutant("new shard IDs ignore the bound that an earlier recovery recorded", focused("recoveries"), checker="meanings")
def shard_id_block_reused(patch: Patch) -> None:
    def next_block(sources: Sources, survivors: Any, lost: frozenset[NodeId], begun: frozenset[NodeId]) -> int:
        highest = max([*sources.holders, *sources.starts, *sources._replicas, *sources.archived], default=0)
        return max(highest // planner.SHARD_IDS_SKIPPED + 1, len(lost | begun)) * planner.SHARD_IDS_SKIPPED

    patch.set(planner, "_next_block", next_block)


@mutant("a target time hides a base that is ahead of the log", episode("time-after-unlogged-base"), checker="losses")
def unlogged_base_cut_off(patch: Patch) -> None:
    patch.set(catalog, "_has_base_beyond_log", lambda *arguments: False)


def _audit_nothing(patch: Patch) -> None:
    patch.set(Auditor, "_ask", lambda *_: None)
    patch.set(Auditor, "_log_answered", lambda *_: None)
    patch.set(Scrubber, "begin_round", lambda *_: None)


@mutant(
    "a shard assumes that a new archive has what it shipped to the old one", episode("archive-replaced"), checker="archives"
)
def new_archive_counts_as_complete(patch: Patch) -> None:
    def start_over(archiver: Archiver, replica: ShardReplica, hold: LogHold, now_ms: float) -> None:
        archiver._note(replica, hold, replace(hold.archived, archive=archiver.identity.id), math.inf)

    patch.set(Archiver, "_start_over", start_over)
    _audit_nothing(patch)


@mutant("an erasure is confirmed before it is archived", episode("lost-after-confirmed-erasure"), checker="archives")
def erasure_confirmed_early(patch: Patch) -> None:
    patch.set(Archiver, "has_entry", lambda *_: True)


@mutant("a base makes an erasure in a gap count as archived", episode("unconfirmed-erasure-in-gap"), checker="archives")
def erasure_in_gap_confirmed(patch: Patch) -> None:
    patch.set(Confirmations, "on_gap", lambda *_: None)


@mutant("a second recovery reuses the safety copy of the first", episode("source-lost-after-recovery"), checker="safety_copies")
def stale_safety_copy_reused(patch: Patch) -> None:
    patch.set(recovery_safety, "_token", lambda survey, plan: 0)
