"""Mutants in a leader's fair scheduling of proposals and its load shedding."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import COUNTED_WORK, FLOODS, OVERLOADS, PATIENT_CLIENTS
from cluster.foundation.http2.server import descriptor_reserve
from cluster.router.sessions.session import Session
from cluster.shard import request_tracker
from cluster.shard.accounting.fair_shares import FairShareAccounting
from cluster.shard.proposals.admission import Admission, AdmittedBatch, IncomingOperations, ShedCommand
from cluster.shard.proposals.batcher import Batcher

MUTANTS, mutant = collector()


@mutant("an overloaded leader proposes all commands in the order of arrival", OVERLOADS)
def greedy_senders_keep_others_waiting(patch: Patch) -> None:
    patch.set(Admission, "take", lambda admission, now_ms: admission.take_all())


@mutant("commands bypass an empty queue, whatever they cost", OVERLOADS)
def expensive_commands_bypass_the_queue(patch: Patch) -> None:
    patch.set(Admission, "lets_through", lambda admission, arrived, applied: admission.at_rest)


@mutant("a leader rejects no command, however long it would be queued", OVERLOADS)
def nothing_refused_early(patch: Patch) -> None:
    patch.set(Admission, "refuse", lambda admission, now_ms: [])


@mutant("a leader keeps proposing small batches, however far its apply lags", OVERLOADS)
def apply_backlog_unbounded(patch: Patch) -> None:
    patch.set(request_tracker, "UNAPPLIED_MAX", 1 << 30)


@mutant("a command that a leader rejects stays in its queue", OVERLOADS)
def refused_commands_run(patch: Patch) -> None:
    def refuse(admission: Admission, now_ms: float) -> list[ShedCommand]:
        refused: list[ShedCommand] = original(admission, now_ms)
        queued: IncomingOperations = [(each.stream, [each.operation]) for each in refused]
        admission.put_back(queued, now_ms)
        return refused

    original = patch.set(Admission, "refuse", refuse)


@mutant("a leader that steps down does not respond to its queued commands", PATIENT_CLIENTS)
def waiting_commands_forgotten(patch: Patch) -> None:
    def take_all(admission: Admission) -> AdmittedBatch:
        return AdmittedBatch(original(admission).jobs, [])

    original = patch.set(Admission, "take_all", take_all)


@mutant("the cost of commands is not charged, so a slice admits any number of expensive ones", OVERLOADS)
def costs_not_charged(patch: Patch) -> None:
    patch.set(FairShareAccounting, "charge", lambda shares, now_ms, took_ms, costs: None)


@mutant("a viewer is disconnected as a slow reader as soon as its backlog is large, however fast it reads")
def fast_readers_cut_off(patch: Patch) -> None:
    patch.set(Session, "_is_slow", lambda session: True)


@mutant("connections may use all file descriptors of a process", FLOODS)
def no_files_kept(patch: Patch) -> None:
    patch.set(descriptor_reserve, "first_spare", lambda files: files)


@mutant("an unauthorized client's payload is decoded before the gate rejects it", COUNTED_WORK)
def strangers_decoded_first(patch: Patch) -> None:
    patch.set(Batcher, "_check_admitted", lambda batcher, operation, channel, code_hash: None)
