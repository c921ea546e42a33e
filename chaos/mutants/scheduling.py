"""Mutants in the scheduler for author code. A cell of `chaos.runaways` shows how each lets one document delay others."""

from __future__ import annotations

import math

from chaos.mutants.mutant import Patch, collector
from chaos.runaways.cells import Cell
from cluster.ids import Name
from cluster.shard.apply import runner
from cluster.shard.model.entries import CommandKind
from cluster.shard.scheduling import handler_costs
from cluster.shard.scheduling.handler_costs import HandlerCost
from cluster.shard.scheduling.permits import Permits
from cluster.shard.scheduling.read_scheduler import VIEWS, ReadScheduler
from cluster.shard.scheduling.slow_lane import SlowLane

MUTANTS, mutant = collector()


@mutant("a handler of unknown cost may have any number of commands in flight", cell=Cell("creations", "python", 10))
def no_slow_start(patch: Patch) -> None:
    patch.set(HandlerCost, "room", lambda cost, now_ms: 1 << 30)


@mutant("a burst of background commands inherits the window of an earlier, cheap one", cell=Cell("link-updates", "python", 100))
def window_survives_a_burst(patch: Patch) -> None:
    patch.set(handler_costs, "BURST_GAP_MS", math.inf)


@mutant("a handler keeps its window during a pause", cell=Cell("turning-messages-to-documents", "python", 10))
def window_survives_a_pause(patch: Patch) -> None:
    patch.set(handler_costs, "IDLE_MS", math.inf)


@mutant(
    "all messages of an entry run, although one has exhausted its budget", cell=Cell("turning-messages-of-users", "python", 100)
)
def batches_never_cut(patch: Patch) -> None:
    patch.set(runner, "_OUT_OF_STEPS", None)


@mutant("the leader's own commands need no permit", cell=Cell("alarms-of-documents", "python", 10))
def background_commands_need_no_permit(patch: Patch) -> None:
    def check(permits: Permits, name: Name, principal: str, kind: int, channel: str, **how: bool) -> None:
        if not how.get("job"):
            original(permits, name, principal, kind, channel, **how)

    original = patch.set(Permits, "check", check)


@mutant("an upgrade that a message implies needs no permit", cell=Cell("upgrades-by-message", "python", 100))
def implied_upgrades_need_no_permit(patch: Patch) -> None:
    def check_implied(permits: Permits, name: Name, principal: str, kind: int, channel: str = "") -> None:
        if kind != CommandKind.UPGRADE:
            original(permits, name, principal, kind, channel)

    original = patch.set(Permits, "check_implied", check_implied)


@mutant("expensive runs do not wait for their turn", cell=Cell("messages-of-users", "python", 10))
def slow_lane_always_open(patch: Patch) -> None:
    patch.set(SlowLane, "due_ms", lambda lane, claimant, now_ms: now_ms)


@mutant("views run immediately, whatever they cost", cell=Cell("slow-view-on-changes", "python", 10))
def views_never_deferred(patch: Patch) -> None:
    def start(reads: ReadScheduler, document: Name, what: str = VIEWS) -> bool:
        reads._granted = (document, what)
        started: bool = original(reads, document, what)
        return started

    original = patch.set(ReadScheduler, "start", start)
    patch.set(ReadScheduler, "saturated", False)  # otherwise the fanout retries until `start` refuses
