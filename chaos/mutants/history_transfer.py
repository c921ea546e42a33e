"""Mutants in the transfer of document history and code to new replicas and nodes."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import RENEWALS, RENEWALS_WITH_WHOLE_HISTORY, SPLITS_WITH_WHOLE_HISTORY
from cluster.node.core.placement.confchange import ConfigurationChanges
from cluster.node.core.snapshot.history import HistoryPuller
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.persistence.snapshot import StoredShard
from cluster.shard.persistence.split_data import SplitCleanup

MUTANTS, mutant = collector()


@mutant("a move removes the last replica with the whole history while the others still fetch it", RENEWALS_WITH_WHOLE_HISTORY)
def move_leaves_history_behind(patch: Patch) -> None:
    patch.set(ConfigurationChanges, "_waits_for_history", lambda changes, replica, status, leaving: False)


@mutant("the old half of a split deletes histories, and does not hand them to the new shard", SPLITS_WITH_WHOLE_HISTORY)
def split_leaves_history_behind(patch: Patch) -> None:
    patch.set(SplitCleanup, "_give", lambda leftovers, generation, document, heir, batch: False)


@mutant("new nodes fetch only the code of the timelines, although documents have older code", RENEWALS)
def code_of_records_not_fetched(patch: Patch) -> None:
    patch.set(ProgramCache, "name_code", lambda programs, code_hash, batch: None)


@mutant("new nodes do not fetch code that only history references", RENEWALS_WITH_WHOLE_HISTORY)
def code_of_history_not_fetched(patch: Patch) -> None:
    patch.set(StoredShard, "_name_code", lambda stored, body, batch: None)


@mutant("a replica does not fetch the history that its snapshot omitted", RENEWALS_WITH_WHOLE_HISTORY, checker="liveness")
def history_not_fetched(patch: Patch) -> None:
    patch.set(HistoryPuller, "look_after", lambda fetch, replica, now_ms: None)
