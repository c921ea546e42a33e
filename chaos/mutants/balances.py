"""Mutants in usage accounting and the enforcement of prepaid balances."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import TILLS
from cluster.documents.runtime import Code, Outcome
from cluster.foundation.session.operations import Operation, Reply
from cluster.ids import DocumentId
from cluster.node.core.clients.balances import Balances
from cluster.shard.apply.applier import Applier
from cluster.shard.apply.task import Task
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.usage import Lease, Usage
from cluster.shard.proposals.alarms import Alarms
from cluster.shard.proposals.batcher import Batcher
from cluster.shard.system import balances as payments

MUTANTS, mutant = collector()


@mutant("handlers that fail are free", TILLS)
def failures_free(patch: Patch) -> None:
    def charge(usage: Usage, document: DocumentId, commands: Sequence[LogCommand], outcomes: Sequence[Outcome]) -> None:
        ran = [place for place, outcome in enumerate(outcomes) if outcome.code is Code.OK]
        if ran:
            original(usage, document, [commands[place] for place in ran], [outcomes[place] for place in ran])

    original = patch.set(Usage, "charge", charge)


@mutant("every replica charges for a command", TILLS)
def followers_charge(patch: Patch) -> None:
    def remember(applier: Applier, task: Task, turn: ReadyBuilder) -> list[LiveDocument]:
        if task.origins is None:
            for live, ran in task.rows:
                applier._shared.usage.charge(live.id, ran.commands, ran.outcomes)
        changed: list[LiveDocument] = original(applier, task, turn)
        return changed

    original = patch.set(Applier, "_remember", remember)


@mutant("a space with an exhausted balance keeps accepting writes", TILLS)
def writes_at_zero(patch: Patch) -> None:
    patch.set(Usage, "check", lambda usage, space: None)


@mutant("a node adds its total allowance to its previous allowance", TILLS)
def grants_add_up(patch: Patch) -> None:
    def answered(balances: Balances, reply: Reply, now_ms: float) -> None:
        lease = balances._usage.leases[balances._asked[reply.id][0]]
        before = lease.granted
        original(balances, reply, now_ms)
        lease.granted += before

    original = patch.set(Balances, "_answered", answered)


@mutant("the retry of an applied command is rejected after the balance is exhausted", TILLS)
def repeats_refused(patch: Patch) -> None:
    def remembered(batcher: Batcher, operation: Operation) -> object:
        return None if batcher._shared.usage.closed(operation.space) else original(batcher, operation)

    original = patch.set(Batcher, "_remembered", remembered)


@mutant("a space whose balance was exhausted once never accepts writes again", TILLS)
def payment_unnoticed(patch: Patch) -> None:
    closed = property(lambda lease: lease.limited and lease.used >= lease.granted and lease.empty_at >= 0)
    patch.set(Lease, "closed", closed)


@mutant("alarms that became due while the balance was exhausted do not fire after the payment", TILLS)
def unpaid_alarms_forgotten(patch: Patch) -> None:
    def look_at_paused(alarms: Alarms, now_ms: int) -> None:
        alarms._paused = {space: None for space in alarms._paused if alarms._usage.closed(space)}
        original(alarms, now_ms)

    original = patch.set(Alarms, "_look_at_paused", look_at_paused)


@mutant("a payment replaces the earlier payments of its space", TILLS)
def payment_replaces_the_balance(patch: Patch) -> None:
    def decide(request: payments.Fund, known: Any, by: str, now_ms: int) -> Any:
        return original(request, tuple(each for each in known if each.space != request.space), by, now_ms)

    original = patch.set(payments, "decide", decide)
