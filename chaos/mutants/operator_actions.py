"""Mutants in operator actions on documents: repairs, forks, thaws and erasures."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import ERASURES, ERASURES_IN_QUIET_LOGS, OPERATOR_EDITS, PURGES, THAWS
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import Outcome
from cluster.foundation.session.table import SessionTable
from cluster.node.core.retention.log_age import LogRetention
from cluster.node.core.retention.purger import Purger
from cluster.shard.apply import forks, incarnations, purges, thaws
from cluster.shard.apply.run import Run
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import CommandKind
from cluster.shard.persistence import snapshot
from cluster.shard.purging import Sweeper

MUTANTS, mutant = collector()


@mutant("a repair runs even if the document is not at the position that the operator expects", OPERATOR_EDITS)
def repair_ignores_the_expected_position(patch: Patch) -> None:
    def check(live: LiveDocument, run: Run) -> None:
        order = msgspec.json.decode(run.payload)
        original.check(live, replace(run, payload=msgspec.json.encode({**order, "expect": None})))

    original = patch.kind(CommandKind.REPAIR, check=check)


@mutant("viewers are not sent the changes of a repair", OPERATOR_EDITS)
def repair_not_shown(patch: Patch) -> None:
    def repair(instance: DocumentInstance, invocation: Any) -> Outcome:
        outcome = original(instance, invocation)
        return Outcome(outcome.code, outcome.answer, outcome.writes)

    original = patch.set(DocumentInstance, "repair", repair)


@mutant("the response to a repair is not stored, so a retry is evaluated again", OPERATOR_EDITS)
def repair_not_remembered(patch: Patch) -> None:
    def repair(live: LiveDocument, run: Run) -> Outcome:
        outcome = original.run(live, run)
        repaired.append(live.sessions)
        return outcome

    def record(sessions: SessionTable, *arguments: Any) -> None:
        if sessions in repaired:
            repaired.remove(sessions)
        else:
            original_record(sessions, *arguments)

    repaired: list[SessionTable] = []
    original = patch.kind(CommandKind.REPAIR, run=repair)
    original_record = patch.set(SessionTable, "record", record)


@mutant("a restore stays in its epoch, so clients do not resynchronize", OPERATOR_EDITS)
def restore_in_the_same_epoch(patch: Patch) -> None:
    patch.set(LiveDocument, "continue_in", lambda live, epoch: None)


@mutant("a restore discards the sessions, so a retry repeats a message that it has undone", OPERATOR_EDITS)
def restore_forgets_sessions(patch: Patch) -> None:
    def continue_in(live: LiveDocument, epoch: int) -> None:
        original(live, epoch)
        live.sessions = SessionTable()

    original = patch.set(LiveDocument, "continue_in", continue_in)


@mutant("a fork keeps the alarms and asks of its source", OPERATOR_EDITS)
def fork_rings_too(patch: Patch) -> None:
    patch.set(forks, "disarmed", lambda state: state)


@mutant("a fork replaces an existing document", OPERATOR_EDITS)
def fork_over_a_document(patch: Patch) -> None:
    patch.kind(CommandKind.FORK, check=lambda live, run: None)


@mutant("a fork starts at index 0 instead of after the position that it was taken at", OPERATOR_EDITS)
def fork_counts_anew(patch: Patch) -> None:
    def fork(live: LiveDocument, run: Run) -> Outcome:
        outcome = original.run(live, run)
        live.index = 0
        return outcome

    original = patch.kind(CommandKind.FORK, run=fork)


@mutant("a thawed document keeps the epoch in which it was frozen", THAWS)
def thaw_in_the_same_epoch(patch: Patch) -> None:
    def thaw(live: LiveDocument, run: Run) -> Outcome:
        epoch = live.epoch
        outcome = original.run(live, run)
        live.epoch = epoch
        return outcome

    original = patch.kind(CommandKind.THAW, run=thaw)


@mutant("a repeated thaw runs again", THAWS)
def thawed_twice(patch: Patch) -> None:
    def check_order(live: LiveDocument, *arguments: Any) -> Any:
        frozen, live.frozen = live.frozen, live.frozen or "once more"
        epoch, live.epoch = live.epoch, 0
        try:
            return original(live, *arguments)
        finally:
            live.frozen, live.epoch = frozen, epoch

    patch.kind(CommandKind.THAW, check=lambda live, run: None)
    original = patch.set(thaws, "check_order", check_order)


@mutant("a thaw does not replace the sessions of each replica", THAWS)
def thaw_keeps_sessions(patch: Patch) -> None:
    def thaw(live: LiveDocument, run: Run) -> Outcome:
        sessions: SessionTable = live.sessions
        outcome = original.run(live, run)
        live.sessions = sessions
        return outcome

    original = patch.kind(CommandKind.THAW, run=thaw)


@mutant("a thawed document stays frozen if its checkpoint was frozen when it was copied", THAWS)
def thaw_stays_frozen(patch: Patch) -> None:
    def thaw(live: LiveDocument, run: Run) -> Outcome:
        outcome = original.run(live, run)
        live.frozen = thaws.record_of(thaws.order_of(run.payload)).frozen
        return outcome

    original = patch.kind(CommandKind.THAW, run=thaw)


@mutant("a thaw does not replace the hash chain of each replica", THAWS)
def thaw_keeps_chains(patch: Patch) -> None:
    def thaw(live: LiveDocument, run: Run) -> Outcome:
        chain = live.chain
        outcome = original.run(live, run)
        live.chain = chain
        return outcome

    original = patch.kind(CommandKind.THAW, run=thaw)


@mutant("an erased document keeps its stored responses", ERASURES)
def erasure_keeps_answers(patch: Patch) -> None:
    patch.set(SessionTable, "forget_answers", lambda sessions: None)


@mutant("a replica that was offline keeps the history that the others have erased", ERASURES)
def erased_history_stays_where_it_was(patch: Patch) -> None:
    patch.set(snapshot, "erases", lambda body: False)


@mutant("a message for a deleted document runs in the next document with the same key", PURGES)
def pin_ignored(patch: Patch) -> None:
    patch.set(incarnations, "has_ended", lambda live, epoch: not live.alive)


@mutant("a key that is reused after a purge starts at the first epoch again", PURGES)
def floor_ignored(patch: Patch) -> None:
    patch.set(purges, "start_from_floor", lambda live, floors: None)


@mutant("the search for expired tombstones is never started", PURGES)
def tombstones_never_purged(patch: Patch) -> None:
    def start(purger: Purger, replica: Any, kind: str, job: Any) -> None:
        if kind != "tombstones":
            original(purger, replica, kind, job)

    original = patch.set(Purger, "_start", start)


@mutant("logs are truncated only when they grow, so an idle shard keeps erased commands", ERASURES_IN_QUIET_LOGS)
def old_entries_never_expire(patch: Patch) -> None:
    patch.set(LogRetention, "look", lambda retention, now_ms: None)


@mutant("the command history of a deleted space stays on disk", PURGES, checker="purges")
def deleted_space_keeps_history(patch: Patch) -> None:
    patch.set(Sweeper, "_free", lambda sweeper, space: iter(()))
