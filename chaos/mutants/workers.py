"""Mutants in workers: the dispatch of asks to @worker functions, and the undoing of their work."""

from __future__ import annotations

from contextlib import nullcontext
from datetime import timedelta
from typing import Any

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import KIOSKS
from cluster.client import worker_runner
from cluster.client.worker_slots import Slots
from cluster.documents.handlers.flows import runtime as flows
from cluster.documents.handlers.flows.held_answers import HeldAnswers
from cluster.documents.handlers.open_asks import OpenAsks
from cluster.shard.proposals.ask_leases import AskLeases
from cluster.shard.proposals.asks import Asks
from cluster.workers import delivery
from cluster.workers.functions import Ask
from cluster.workers.ledger import Entry, Ledger

MUTANTS, mutant = collector()


@mutant("an ask whose lease has expired is never dispatched again", KIOSKS)
def expired_lease_frees_nothing(patch: Patch) -> None:
    def expire(leases: AskLeases, now_ms: float) -> list[Any]:
        original(leases, now_ms)
        return []

    def free(leases: AskLeases, known: Any, ask: str, lease: Any) -> None:
        lease.stream, lease.until_ms = None, 0.0

    original = patch.set(AskLeases, "expire", expire)
    patch.set(AskLeases, "_free", free)


@mutant("a postponed ask is dropped", KIOSKS)
def postponed_for_good(patch: Patch) -> None:
    def ends_at(leases: AskLeases, until_ms: float, name: Any, ask: str) -> None:
        if leases._documents[name].leases[ask].stream is not None:
            original(leases, until_ms, name, ask)

    original = patch.set(AskLeases, "_ends_at", ends_at)


@mutant("waiting workers are not notified of new asks", KIOSKS)
def news_kept_back(patch: Patch) -> None:
    patch.set(OpenAsks, "newly_asked", lambda asks, present: ())


@mutant("the same answer of two workers has two keys, so the second one is undone although the first one counts", KIOSKS)
def answers_have_keys_of_their_own(patch: Patch) -> None:
    keys = iter(range(1 << 60))
    patch.set(worker_runner, "key_of", lambda ask, answer: f"{ask.id}{next(keys)}"[:60])


@mutant("the undo of a late answer is not retried if it fails", KIOSKS)
def undone_once_at_most(patch: Patch) -> None:
    async def undo(job: delivery.Job, value: Any, why: str, number: int) -> None:
        if number == 1:
            await original(job, value, why, number)

    original = patch.set(delivery, "_undo", undo)


@mutant("an answer that cannot be delivered counts as a failed attempt, so the function runs again", KIOSKS)
def undeliverable_runs_again(patch: Patch) -> None:
    async def reject(job: delivery.Job, cause: str) -> str:
        job.backend.give_back(job.ask, timedelta(milliseconds=50))
        return ""

    patch.set(delivery, "_reject", reject)


@mutant("undo gets None in place of the answer that did not count", KIOSKS)
def undone_without_value(patch: Patch) -> None:
    async def undo(job: delivery.Job, value: Any, why: str, number: int) -> None:
        await original(job, None, why, number)

    original = patch.set(delivery, "_undo", undo)


@mutant("a time limit cancels a flow that has kept an answer", KIOSKS)
def kept_answer_cancelled(patch: Patch) -> None:
    patch.set(flows.DocumentFlows, "_catch_up", lambda flows, ctx, ids: None)


@mutant("a cancelled ctx.all drops the answers that it has collected", KIOSKS)
def collected_answer_dropped(patch: Patch) -> None:
    patch.set(HeldAnswers, "send_back", lambda answers, ids, now_ms: answers.consume(ids))


@mutant("workers that are already waiting are not notified of a new ask", KIOSKS)
def new_asks_not_announced(patch: Patch) -> None:
    patch.set(Asks, "changed", lambda queue, live, now_ms, turn: None)


@mutant("a worker resets an ask's ledger entry at each use, and forgets the delivery in progress", KIOSKS, checker="kiosks")
def worker_forgets_its_delivery(patch: Patch) -> None:
    def acquire(ledger: Ledger, ask: Ask) -> Entry:
        entry = ledger.entries[ask.id] = Entry(ask, original(ledger, ask).users)
        return entry

    original = patch.set(Ledger, "acquire", acquire)


@mutant("a worker calls a function again for an ask that it is still running", KIOSKS, checker="kiosks")
def running_ask_runs_again(patch: Patch) -> None:
    patch.set(Entry, "call", lambda entry: nullcontext())


@mutant("a leader does not count the attempts that crashed workers have lost", KIOSKS, checker="kiosks")
def lost_attempts_not_counted(patch: Patch) -> None:
    def give_back(leases: AskLeases, *lease: Any, lost: bool = False, **how: Any) -> Any:
        return original(leases, *lease, **how)

    original = patch.set(AskLeases, "give_back", give_back)


@mutant("an ask that keeps losing attempts runs beside others", KIOSKS, checker="kiosks")
def crashing_ask_not_isolated(patch: Patch) -> None:
    def held(slots: Slots, lost: int = 0) -> Any:
        return original(slots)

    original = patch.set(Slots, "held", held)
