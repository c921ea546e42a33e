"""Decides which commands a leader may put into a log entry now. The batcher asks for every command, whoever sent it.

A logged command cannot be overtaken, so this is the last point at which one document can be kept from delaying the others.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Container, Hashable, Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec import Struct

from cluster.foundation.session.operations import Cause
from cluster.ids import Name, ShardId
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.scheduling.handler_costs import EXPENSIVE_MS, IDLE_MS, HandlerCost
from cluster.shard.scheduling.scheduler import Claimant, Scheduler, handler_of

NEXT_ENTRY: Final = "the next entry"
SLOW_LANE: Final = "the slow lane"
PRECEDENCE_MS: Final = 250.0
"""How long the commands of clients wait behind their document's background commands, such as an alarm that is due."""


class Job(Struct, eq=False):
    """A background command: one that the leader itself has made.

    number: the ID under which its reply is addressed to `NOBODY`.
    is_awaited: whether a client's request waits for it, so that it goes before other background commands.
    """

    command: LogCommand
    number: int = 0
    causes: list[Cause] = []
    is_awaited: bool = False


class Wait(NamedTuple):
    """What a command waits for.

    reason: `NEXT_ENTRY`, `SLOW_LANE`, the `HandlerCost` whose window is full, a document that is busy or whose viewers
    lag, or a backoff.
    cost: the handler that would have run.
    """

    reason: Hashable
    until_ms: float = math.inf
    cost: HandlerCost | None = None


NEXT_STEP: Final = Wait("the next step", -math.inf)


class MustWait(Exception):
    """Raised for a command that may not be proposed yet."""

    def __init__(self, wait: Wait) -> None:
        self.wait = wait


@dataclass(slots=True)
class Grant:
    """The clearances of the entries that one step has proposed."""

    runs: dict[HandlerCost, int] = field(default_factory=dict)
    slow: bool = False
    documents: list[Name] = field(default_factory=list)
    """The documents that are expected to pause."""


def is_in_any(name: Name, registries: Iterable[Container[Name]]) -> bool:
    """Return whether any of these collections has a document."""
    for names in registries:  # noqa: SIM110 - runs for every command, and `any` takes three times as long
        if name in names:
            return True
    return False


class Clearances:
    """The admission rules for one shard's commands.

    viewers_wait: returns what a document's commands must wait for, if its viewers have not been served.
    run_wait: the same, if it is busy or about to be. A command that reached a busy document would stop the whole shard's apply.
    obstacles: returns the collections of documents for which those two may return a wait. They are not asked about others.
    jobs: the number of background commands that are not proposed yet, and since when clients wait behind them, by document.
    backlog: the number of those commands by space.
    """

    __slots__ = (
        "_claimant",
        "_expected_ms",
        "_grant",
        "_now_ms",
        "_obstacles",
        "_run_wait",
        "_scheduler",
        "_slow",
        "_viewers_wait",
        "_waits",
        "backlog",
        "jobs",
    )

    def __init__(
        self,
        scheduler: Scheduler,
        shard: ShardId,
        viewers_wait: Callable[[Name], Wait | None],
        run_wait: Callable[[Name], Wait | None] | None = None,
        obstacles: Callable[[], Iterable[Collection[Name]]] = tuple,
    ) -> None:
        self._obstacles = obstacles
        self._run_wait = run_wait
        self._slow: set[Name] = set()
        """The documents with an expensive command in flight, if commands can pause."""
        self._scheduler = scheduler
        self._claimant = Claimant(shard, reads=False)
        self._viewers_wait = viewers_wait
        self.jobs: dict[Name, tuple[int, float]] = {}
        self.backlog: Counter[str] = Counter()
        self._now_ms = 0.0
        self._grant = Grant()
        self._waits: dict[Name, dict[str, Wait]] = {}
        """What the senders of each document wait for in this step."""
        self._expected_ms = 0.0
        """The highest expected cost among the runs that were checked for the current command."""

    def begin(self, now_ms: float) -> Grant:
        """Start a step, and return the record of its clearances."""
        self._now_ms = now_ms
        self._grant = Grant()
        self._expected_ms = 0.0
        self._waits.clear()
        return self._grant

    # -- background commands that have not been proposed ---------------------------------------------------------------

    def note_queued(self, command: LogCommand, now_ms: float) -> None:
        """Count a new background command."""
        count, since_ms = self.jobs.get((command.space, command.key), (0, -math.inf))
        if since_ms == -math.inf and command.kind != CommandKind.UPGRADE:  # a client's command brings its own upgrade
            since_ms = now_ms
        self.jobs[command.space, command.key] = (count + 1, since_ms)
        self.backlog[command.space] += 1

    def note_dequeued(self, command: LogCommand) -> None:
        """Count a background command that was proposed or withdrawn."""
        name = (command.space, command.key)
        count, since_ms = self.jobs.pop(name)
        if count > 1:
            self.jobs[name] = (count - 1, since_ms)
        self.backlog[command.space] -= 1
        if not self.backlog[command.space]:
            del self.backlog[command.space]

    # -- clearances --------------------------------------------------------------------------------------------------

    def check(self, name: Name, principal: str, kind: int, channel: str, *, job: bool = False, urgent: bool = False) -> None:
        """Raise MustWait unless a command may be proposed now.

        urgent: whether it may be the remedy for the document's slow views, so that it must not wait for them.
        """
        self._expected_ms = 0.0
        if job or is_in_any(name, self.obstacles()):
            self.check_obstacles(name, principal, job=job, urgent=urgent)
        self.check_implied(name, principal, kind, channel)

    def obstacles(self) -> list[Collection[Name]]:
        """Return the collections of documents for which a client's command needs `check_obstacles`."""
        return list(filter(None, (self._waits, self.jobs, self._slow, *self._obstacles())))

    def check_obstacles(self, name: Name, principal: str, *, job: bool = False, urgent: bool = False) -> None:
        """The part of `check` that does not depend on the handler."""
        now_ms = self._now_ms
        if name in self._waits and (wait := self._waits[name].get(principal)) is not None:
            raise MustWait(wait)  # the commands of one sender stay in order
        if job:
            if (until_ms := self._scheduler.backoffs.until_ms(name, principal)) > now_ms:
                raise self.must_wait(name, principal, Wait((name, principal), until_ms))
        elif name in self.jobs and now_ms < self.jobs[name][1] + PRECEDENCE_MS:
            raise self.must_wait(name, principal, Wait(NEXT_ENTRY, now_ms + IDLE_MS))
        if self._run_wait is not None:
            if name in self._slow:
                raise self.must_wait(name, principal, Wait(NEXT_ENTRY, now_ms + IDLE_MS))
            wait = self._run_wait(name)
            if wait is not None:
                raise self.must_wait(name, principal, wait)
        if not urgent and (wait := self._viewers_wait(name)) is not None:
            raise self.must_wait(name, principal, wait)

    def check_implied(self, name: Name, principal: str, kind: int, channel: str = "") -> None:
        """Like `check`, for an upgrade or creation that must precede the command that was just checked."""
        cost = self._scheduler.handlers.get(handler_of(name[0], kind, channel, principal))
        if cost is None:
            return
        if cost.known and (expected_ms := cost.expected_ms(name[1], principal)) >= EXPENSIVE_MS:
            if self._scheduler.is_crowded or self._scheduler.lane.due_ms(self._claimant, self._now_ms) > self._now_ms:
                raise self.must_wait(name, principal, Wait(SLOW_LANE, cost=cost))
            self._expected_ms = max(self._expected_ms, expected_ms)
        elif cost.room(self._now_ms) <= 0:
            raise self.must_wait(name, principal, Wait(cost, cost=cost))

    def must_wait(self, name: Name, principal: str, wait: Wait) -> MustWait:
        """Return the error for a command that must wait, and make its sender's later commands wait behind it."""
        self._waits.setdefault(name, {})[principal] = wait
        return MustWait(wait)

    def start(self, command: LogCommand) -> HandlerCost | None:
        """Count a command that is in an entry. If it is cheap, return its handler for `repeat`."""
        cost = self._scheduler.cost_of(handler_of(command.space, command.kind, command.channel, command.principal))
        cost.start(self._now_ms)
        runs = self._grant.runs
        runs[cost] = runs.get(cost, 0) + 1
        if self._expected_ms:
            self._grant.slow = True
            if self._run_wait is not None:
                name = (command.space, command.key)
                self._slow.add(name)
                self._grant.documents.append(name)
            self._scheduler.lane.reserve(self._claimant, self._now_ms, self._expected_ms)
            return None
        if len(runs) == 1 == runs[cost]:  # a sample is enough to know that clients are active
            self._scheduler.lane.note_cheap((command.space, command.key), self._now_ms)
        return cost

    def repeat(self, cost: HandlerCost, runs: int) -> None:
        """Count further runs of a cheap handler that this step has started. Its window must have room for them."""
        cost.in_flight += runs
        self._grant.runs[cost] += runs

    def finish(self, grant: Grant, *, applied: bool) -> None:
        """Return the clearances of entries that were applied or dropped."""
        scheduler = self._scheduler
        now_ms = scheduler.clock()
        shard = self._claimant.shard
        for cost, runs in grant.runs.items():
            cost.finish(now_ms, runs, applied=applied)
            if cost.waiting:  # this shard looks again by itself, and would spin while Raft rejects its entries
                scheduler.notified.update({other: None for other in cost.waiting if other != shard})
        if grant.slow:
            self._slow.difference_update(grant.documents)
            scheduler.lane.release(self._claimant)
            if applied:
                scheduler.notify_next()
