"""A two-level fair queue of flows, ordered by the recent CPU usage of their space and then by their own.

A flow is a queue of work with one payer, which is a principal or a document. A flow that cannot proceed is suspended, and costs
nothing until it is resumed.

Invariant: among the flows that wait for one handler, a background flow proceeds only after all those that a client waits for.
"""

from __future__ import annotations

import heapq
import math
from abc import ABC, abstractmethod
from bisect import insort
from collections import deque
from collections.abc import Hashable, Iterator
from itertools import count
from operator import attrgetter
from typing import Final, Generic, TypeVar

from cluster.shard.accounting.fair_shares import Account, raise_level
from cluster.shard.scheduling.handler_costs import EXPENSIVE_MS, HandlerCost
from cluster.shard.scheduling.scheduler import Claimant, Scheduler
from cluster.shard.scheduling.slow_lane import OFFER_MS

_numbers: Final = count(1)
"""Breaks ties in heaps, oldest first."""


class _Member(ABC):
    """An entry of an `_Order`.

    level_ms: its recent CPU usage, in the form in which its `Account` stores it. It includes the estimated cost of work that
    was dequeued but is not yet charged to the account.
    """

    __slots__ = ("account", "in_heap", "level_ms")

    def __init__(self, account: Account) -> None:
        self.account = account
        self.level_ms = account.level_ms
        self.in_heap = False

    @property
    @abstractmethod
    def runnable(self) -> bool:
        """Whether it has work that is not suspended."""


M = TypeVar("M", bound=_Member)


class _Order(Generic[M]):
    """A priority queue by level.

    A recorded level may be out of date, but levels only rise. To find the lowest member, it is therefore enough to refresh the
    one at the front until its level is current.
    """

    __slots__ = ("_heap",)

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, M]] = []

    def add(self, member: M) -> None:
        if not member.in_heap:
            member.in_heap = True
            heapq.heappush(self._heap, (member.level_ms, next(_numbers), member))

    def first(self) -> M | None:
        """Return the runnable member with the lowest level."""
        while self._heap:
            level_ms, _, member = self._heap[0]
            if not member.runnable:
                heapq.heappop(self._heap)
                member.in_heap = False
                continue
            member.level_ms = max(member.level_ms, member.account.level_ms)
            if member.level_ms == level_ms:
                return member
            heapq.heapreplace(self._heap, (member.level_ms, next(_numbers), member))
        return None


class Flow(_Member):
    """The base class for the queued work of one payer.

    is_background: whether no client's request waits for the work.
    """

    __slots__ = ("active", "is_background", "name", "number", "space")

    def __init__(self, space: str, name: Hashable, account: Account, *, is_background: bool = False) -> None:
        super().__init__(account)
        self.is_background = is_background
        self.space = space
        self.name = name
        self.number = next(_numbers)
        self.active = False
        """Whether it is in a queue and not suspended."""

    @property
    def runnable(self) -> bool:
        return self.active

    @property
    @abstractmethod
    def expected_ms(self) -> float:
        """See `HandlerCost.expected_ms`, for the next run."""


F = TypeVar("F", bound=Flow)


class _Space(_Member, Generic[F]):
    """The flows of one space."""

    __slots__ = ("flows", "order")

    def __init__(self, account: Account) -> None:
        super().__init__(account)
        self.flows: dict[Hashable, F] = {}
        self.order: _Order[F] = _Order()

    @property
    def runnable(self) -> bool:
        return self.order.first() is not None


class FairQueue(Generic[F]):
    """The flows of one shard's commands, or of its reads.

    claimant: the queue's identity in the slow lane.
    """

    __slots__ = ("_claimant", "_lane_ms", "_order", "_resumed", "_scheduler", "_slow", "_spaces", "_suspended", "_timers")

    def __init__(self, scheduler: Scheduler, claimant: Claimant) -> None:
        self._scheduler = scheduler
        self._claimant = claimant
        self._spaces: dict[str, _Space[F]] = {}
        self._order: _Order[_Space[F]] = _Order()
        self._suspended: dict[Hashable, deque[F]] = {}
        """The suspended flows by reason: those of clients and then the background flows, each oldest first."""
        self._resumed: dict[HandlerCost, F] = {}
        """The last flow of a client that was given a turn of each handler."""
        self._timers: list[tuple[float, int, Hashable]] = []
        self._slow: dict[HandlerCost, list[tuple[bool, int, F]]] = {}
        """The flows that wait for the slow lane, in a heap for each handler."""
        self._lane_ms = math.inf

    def __bool__(self) -> bool:
        return bool(self._spaces)

    def by_space(self) -> Iterator[list[F]]:
        """Yield the flows of each space, including the suspended ones."""
        return (list(space.flows.values()) for space in self._spaces.values())

    def find(self, space: str, name: Hashable) -> F | None:
        found = self._spaces.get(space)
        return None if found is None else found.flows.get(name)

    def add(self, flow: F, now_ms: float) -> F:
        """Add a flow whose name is not in use."""
        space = self._spaces.get(flow.space)
        if space is None:
            space = self._spaces[flow.space] = _Space(self._scheduler.shares.space(flow.space, now_ms))
        space.flows[flow.name] = flow
        self._activate(flow)
        return flow

    def remove(self, flow: F) -> None:
        flow.active = False
        space = self._spaces[flow.space]
        del space.flows[flow.name]
        if not space.flows:
            del self._spaces[flow.space]
        if not self._spaces:
            self._suspended = {}
            self._resumed = {}
            self._timers = []
            self._slow = {}
            self._lane_ms = math.inf

    def first(self) -> F | None:
        """Return the flow to serve next, or None if all are suspended."""
        space = self._order.first()
        return None if space is None else space.order.first()

    def precharge(self, flow: F, now_ms: float, work_ms: float) -> None:
        """Count work that was dequeued but has not run yet, so that other flows are served in the meantime."""
        for member in (flow, self._spaces[flow.space]):
            member.level_ms = raise_level(member.level_ms, now_ms, work_ms)

    def _activate(self, flow: F) -> bool:
        """Make a flow runnable. Return False if it has been removed."""
        if self.find(flow.space, flow.name) is not flow:
            return False
        flow.active = True
        space = self._spaces[flow.space]
        space.order.add(flow)
        self._order.add(space)
        return True

    # -- suspension --------------------------------------------------------------------------------------------------

    def suspend(self, flow: F, reason: Hashable, until_ms: float = math.inf) -> None:
        """Skip a flow until `resume` is called for the reason, or at most until the time given for the reason's first flow."""
        if not flow.active:
            return
        flow.active = False
        if reason not in self._suspended:
            self._suspended[reason] = deque()
            if until_ms < math.inf:
                heapq.heappush(self._timers, (until_ms, next(_numbers), reason))
        flows = self._suspended[reason]
        if flows and flows[-1].is_background and not flow.is_background:
            insort(flows, flow, key=attrgetter("is_background"))
        else:
            flows.append(flow)

    def await_lane(self, flow: F, cost: HandlerCost, key: str) -> None:
        """Suspend a flow for a document until this queue has a turn in the slow lane.

        The flows of one handler take turns. Documents that are only presumed to be expensive go first, starting with the latest
        one, which is the least likely to belong to the burst that caused the presumption.
        """
        if flow.active:
            flow.active = False
            self._lane_ms = -math.inf
            rank = next(_numbers) if (key, "") in cost.known else -flow.number
            heapq.heappush(self._slow.setdefault(cost, []), (flow.is_background, rank, flow))

    def waits(self, reason: Hashable) -> bool:
        """Whether a flow is suspended for this reason."""
        return reason in self._suspended

    def resume(self, reason: Hashable, most: float = math.inf) -> None:
        """Resume the flows that were suspended for a reason, or only the oldest ones."""
        flows = self._suspended.get(reason)
        while flows and most > 0:
            if not isinstance(reason, HandlerCost):
                most -= self._activate(flows.popleft())
            elif self._must_yield(flows[0], reason):
                break
            else:
                most -= self._give_turn(flows.popleft(), reason)
        if flows is not None and not flows:
            del self._suspended[reason]

    def _give_turn(self, flow: F, cost: HandlerCost) -> bool:
        """Like `_activate`, for a flow that has waited for a handler."""
        if not flow.is_background:
            self._resumed[cost] = flow
        return self._activate(flow)

    def _must_yield(self, flow: F, cost: HandlerCost) -> bool:
        """Return whether a flow would take the turn that a client has yet to use. Background commands go first in an entry."""
        return flow.is_background and cost in self._resumed and self._resumed[cost].active

    def resume_timed(self) -> None:
        """Resume all flows that wait for a time."""
        while self._timers:
            self.resume(self._timers.pop()[2])

    @property
    def deadline_ms(self) -> float:
        """When `wake` may next resume a flow."""
        return min(self._timers[0][0], self._lane_ms) if self._timers else self._lane_ms

    def wake(self, now_ms: float) -> None:
        """Resume the flows whose time has come, and one flow of each expensive handler if it is this queue's turn."""
        while self._timers and self._timers[0][0] <= now_ms:
            self.resume(heapq.heappop(self._timers)[2])
        self._lane_ms = math.inf
        for cost, flows in list(self._slow.items()):
            while flows and flows[0][-1].expected_ms < EXPENSIVE_MS:
                self._activate(heapq.heappop(flows)[-1])
            if flows and self._must_yield(flows[0][-1], cost):
                self._lane_ms = min(self._lane_ms, now_ms + OFFER_MS)
            elif flows:
                self._lane_ms = self._scheduler.lane.due_ms(self._claimant, now_ms)
                if self._lane_ms <= now_ms:
                    self._give_turn(heapq.heappop(flows)[-1], cost)
            if not flows:
                del self._slow[cost]
