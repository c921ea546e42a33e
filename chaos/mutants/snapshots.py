"""Mutants in compaction, snapshots, and the storage and transfer of history."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import Reach, focused, only
from chaos.plans import faults
from chaos.plans.aimed import AimedPlan
from chaos.sim.batch import Suite
from chaos.sim.scenario import Scenario
from cluster.ids import LogIndex, ShardId
from cluster.raft import follower, quiescence
from cluster.raft.effects import Role
from cluster.raft.state import State
from cluster.shard.compaction import LogCompactor
from cluster.shard.log_size import LogSize
from cluster.shard.persistence import history_truncation
from cluster.shard.persistence.changed_documents import ChangedDocuments
from cluster.shard.storage.engine import Batch, Engine
from cluster.shard.storage.history import HistoryStore

MUTANTS, mutant = collector()


def _without_triggers(seed: int) -> Scenario:
    """A run without faults under the additional checkers of aimed seeds."""
    return replace(WHOLE_LOGS.suite.draw(seed), story=None, aimed=AimedPlan((), (), faults.SAFETY_MS))


WHOLE_LOGS = only("ledger", every_entries=10_000, log_bytes_max=1 << 30)
"""No log is truncated, so the checker of deletions cannot notice a missing row first."""
UNTRIGGERED = Reach(
    "aimed, no triggers",
    Suite(_without_triggers, "", ()),
    lambda scenario: WHOLE_LOGS.admits(WHOLE_LOGS.suite.draw(scenario.seed)),
)


def _moves_a_replica(scenario: Scenario) -> bool:
    """A move logs configurations, which the checker of log sizes must skip without missing an excess."""
    return any(not errand.handover for errand in scenario.errands)


@mutant(
    "the log budget counts entries and not their bytes",
    only("ledger", "errands", where=_moves_a_replica, checkpoints=True, every_entries=10_000, log_bytes_max=1_000),
    checker="log bytes",
)
def log_budget_counts_entries(patch: Patch) -> None:
    def add(size: LogSize, index: LogIndex, payload_bytes: int) -> int:
        counted: int = original(size, index, 0)
        return counted

    original = patch.set(LogSize, "add", add)


@mutant(
    "only the leader retains its log",
    only("ledger", checkpoints=True, every_entries=4, kept_entries=None, log_bytes_max=1 << 30),
    checker="log retention",
)
def followers_retain_no_log(patch: Patch) -> None:
    def compact(compactor: LogCompactor, now_ms: float, turn: Any, old: LogIndex | None = None) -> None:
        replica = compactor._replica
        original(compactor, now_ms, turn, old if replica.leads else replica.applied)

    original = patch.set(LogCompactor, "compact", compact)


@mutant("a replica does not fetch the history of one document that changed in its gap", focused("forced_snapshot"))
def changed_document_omitted(patch: Patch) -> None:
    def list_after(changed: ChangedDocuments, row_name: bytes) -> list[bytes]:
        return list(original(changed, row_name))[1:]

    original = patch.set(ChangedDocuments, "list_after", list_after)


@mutant("an installed snapshot discards the acknowledged entries after it (trap 48)", focused("forced_snapshot"))
def snapshot_over_acknowledged_entries(patch: Patch) -> None:
    patch.set(follower, "needs_snapshot", lambda state, meta: meta.term <= state.term)


@mutant("the first command of a document gets no history row", WHOLE_LOGS, checker="kept")
def creation_not_in_the_history(patch: Patch) -> None:
    def append_all(store: HistoryStore, batch: Batch, rows: list[Any]) -> None:
        if later := [row for row in rows if row[2] > 1]:
            original(store, batch, later)

    original = patch.set(HistoryStore, "append_all", append_all)


@mutant("one node writes no history rows", UNTRIGGERED, checker="equal histories")
def history_missing_on_one_node(patch: Patch) -> None:
    engines: dict[ShardId, Engine] = {}

    def append_all(store: HistoryStore, *arguments: Any) -> None:
        if engines.setdefault(store._shard, store._engine) is not store._engine:
            original(store, *arguments)

    original = patch.set(HistoryStore, "append_all", append_all)


@mutant("an idle leader checks its quorum every five milliseconds", UNTRIGGERED, checker="polling")
def leader_polls(patch: Patch) -> None:
    def quiesce_if_idle(state: State, now_ms: float) -> None:
        if state.role is Role.LEADER:
            state.check_quorum_ms = min(state.check_quorum_ms, now_ms + 5.0)

    patch.set(quiescence, "quiesce_if_idle", quiesce_if_idle)


@mutant(
    "every row of a history counts as expired",
    only("ledger", "history_ms", where=lambda scenario: scenario.history_ms > 1_000.0),
    checker="old history",
)
def young_history_deleted(patch: Patch) -> None:
    patch.set(history_truncation, "row_time_ms", lambda body: 0)
