"""Mutants in the coalescing of tally increments."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import TALLIES
from cluster.foundation.session.client_events import Event
from cluster.foundation.session.operations import Operation
from cluster.node.core.clients.tallies import TallyCoalescer, _Sum

MUTANTS, mutant = collector()


@mutant("a node that has lost the response to a batch of increments resends it in another session", TALLIES)
def sum_counts_again(patch: Patch) -> None:
    def step(adding: TallyCoalescer, event: Event) -> None:
        machine = adding._machine
        for writes in () if machine is None else machine._documents.values():
            if any(pending.ambiguous for pending in writes.sent):
                for pending in writes.sent:
                    pending.ambiguous = False
                writes.forgotten = True
        original(adding, event)

    original = patch.set(TallyCoalescer, "_step", step)


@mutant("increments that arrive while a batch is in flight are acknowledged with it", TALLIES)
def late_additions_join(patch: Patch) -> None:
    def merge(adding: TallyCoalescer, number: int, operation: Operation) -> None:
        place = (operation.space, operation.key, operation.channel, operation.pin)
        sums = adding._sums.get(place)
        if sums is not None and place not in adding._ready:
            sums[0].waiting.append((number, operation))
        else:
            original(adding, number, operation)

    original = patch.set(TallyCoalescer, "_merge", merge)


@mutant("only the last of two increments by one principal counts", TALLIES)
def amounts_overwritten(patch: Patch) -> None:
    def takes(merged: _Sum, who: str, amount: int) -> bool:
        merged.by.pop(who, None)
        return bool(original(merged, who, amount))

    original = patch.set(_Sum, "takes", takes)
