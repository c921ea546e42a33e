"""Mutants in an operator's repairs, erasures, imports, payments and settings."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import only
from chaos.plans import faults
from chaos.sim.failed_commands import has_failed_commands
from chaos.sim.purges import has_purges
from chaos.sim.restored_roles import has_restored_roles
from cluster.documents.execution import unattended
from cluster.documents.execution.copied_state import disarm
from cluster.documents.runtime import Outcome
from cluster.foundation.session.table import SessionTable
from cluster.shard.apply import imports, repairs
from cluster.shard.apply import run as run_module
from cluster.shard.apply.run import Run
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.proposals.batcher import Batcher
from cluster.shard.proposals.batching.builder import CommandBuilder
from cluster.shard.system import balances as payments
from cluster.tools.transfer import restoring

MUTANTS, mutant = collector()


@mutant(
    "a repair runs even if the document is not at the position that the operator expects",
    only("operator_edits"),
    checker="by hand",
)
def repair_ignores_the_expected_position(patch: Patch) -> None:
    def check(live: LiveDocument, run: Run) -> None:
        order = msgspec.json.decode(run.payload)
        original.check(live, replace(run, payload=msgspec.json.encode({**order, "expect": None})))

    original = patch.kind(CommandKind.REPAIR, check=check)


@mutant(
    "a failed alarm is reported only until its document is checkpointed",
    only(where=has_failed_commands),
    checker="failed commands",
)
def failures_not_indexed(patch: Patch) -> None:
    patch.set(DocumentCache, "list_failing", lambda cache, after, limit: [])


@mutant(
    "the failure of a cancelled or replaced alarm can be repeated", only(where=has_failed_commands), checker="failed commands"
)
def failures_not_withdrawn(patch: Patch) -> None:
    patch.set(unattended, "is_withdrawn", lambda call, index, withdrawals: False)


@mutant("a message to old code runs although the upgrade before it has failed", only("restamps"), checker="suspension")
def old_code_serves(patch: Patch) -> None:
    patch.set(CommandBuilder, "_check_served", lambda builder, live, operation: None)


@mutant("a thawed document keeps the epoch in which it was frozen", only("thaws", faults=[faults.Divergence]), checker="thaws")
def thaw_in_the_same_epoch(patch: Patch) -> None:
    def thaw(live: LiveDocument, run: Run) -> Outcome:
        epoch = live.epoch
        outcome = original.run(live, run)
        live.epoch = epoch
        return outcome

    original = patch.kind(CommandKind.THAW, run=thaw)


@mutant("an erased document keeps its stored responses", only("erasures"), checker="erasures")
def erasure_keeps_answers(patch: Patch) -> None:
    patch.set(SessionTable, "forget_answers", lambda sessions: None)


@mutant("an import drops pending alarms, as a fork does", only("transfers"), checker="transfers")
def import_drops_alarms(patch: Patch) -> None:
    patch.set(imports, "adopt_state", lambda program, document, state: disarm(state))


@mutant("a payment replaces the earlier payments of its space", only("till"), checker="balances")
def payment_replaces_the_balance(patch: Patch) -> None:
    def decide(request: payments.Fund, known: Any, by: str, now_ms: int) -> Any:
        return original(request, tuple(each for each in known if each.space != request.space), by, now_ms)

    original = patch.set(payments, "decide", decide)


@mutant("leaders do not log the limits of a space", only("drawn"), checker="settings")
def limits_not_logged(patch: Patch) -> None:
    def encode(batcher: Batcher, commands: list[LogCommand], *arguments: Any) -> bytes:
        known = batcher.builder.metadata.settings
        limits, known.limits = known.limits, {}
        try:
            entry: bytes = original(batcher, commands, *arguments)
        finally:
            known.limits = limits
        return entry

    original = patch.set(Batcher, "_encode", encode)


@mutant(
    "a message for a deleted document runs in the next document with the same key",
    only("erasures", where=has_purges),
    checker="purges",
)
def pin_ignored(patch: Patch) -> None:
    patch.set(run_module, "has_ended", lambda live, epoch: not live.alive)


@mutant("a restore leaves the overdue alarms of roles to the cluster", only(where=has_restored_roles), checker="restored roles")
def expired_roles_restored(patch: Patch) -> None:
    patch.set(restoring, "run_overdue", lambda program, document, state, at, now_ms, entropy: (state, at))


@mutant("a restore keeps the accepted claims", only(where=has_restored_roles), checker="restored roles")
def restore_keeps_claims(patch: Patch) -> None:
    patch.set(repairs, "accepts_claims", lambda program: False)
