"""Admission control: selects the commands that a leader proposes next, and rejects those that would wait too long.

Under light load, commands bypass this module. Otherwise they are queued by space and principal. Each entry gets one time slice
of work, taken first from the space that has used the least of the node's time recently, and within that space from the
principal that has used the least. A single message therefore waits for one slice, not for another client's whole backlog.

The queue is bounded by estimated time, because no fixed count suits both cheap and expensive commands. A command's cost is
known only after similar commands have run, so rejections start only after a sustained overload, during which the estimates
improve.

Invariants
- The commands of one principal in one space leave in arrival order.
- A rejected command was never proposed.
- Commands from the leader itself, from the cluster and from documents are never rejected.
"""

from __future__ import annotations

import heapq
import math
from collections import deque
from collections.abc import Callable, Set
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import Final, Generic, NamedTuple, TypeVar

from cluster.documents.http.webhooks import webhook_of
from cluster.empty import NO_ITEMS
from cluster.ids import MOOT_AUTHORITY, LogIndex
from cluster.session.operations import Operation
from cluster.shard.messages.ready import NOBODY, StreamKey
from cluster.shard.model.fair_shares import DEAR_MS, LEAST_MS, UNKNOWN_MS, Account, FairShareAccounting, raised

SLICE_MS: Final = DEAR_MS
"""The work budget of one entry, which a single long command may exceed.

The next entry is proposed while this one is applied.
"""
CHEAP_MS: Final = 1.0
CHEAP_SHARE: Final = 0.25
"""A command that takes less than `CHEAP_MS` counts against the slice with this fraction of its time. Such commands get cheaper
in large batches, and on a busy machine their elapsed time overstates their CPU time.
"""
TURN_MS: Final = 2.0
"""The quantum that a principal gets before others are served. It always covers at least one command."""
WAIT_MS_MAX: Final = 2_000.0
"""Commands that would wait longer are rejected. Clients time out after a few seconds, so a longer queue is wasted work."""
COMMANDS_MAX: Final = 65_536
"""The maximum number of queued commands, however cheap they are."""
COMMANDS_KEPT: Final = 4
"""This many commands may always be queued, however expensive they are: they mostly wait for each other."""
PATIENCE_MS: Final = 250.0
PATIENCE_ENTRIES: Final = 8
"""Rejections start once an overload has lasted both `PATIENCE_MS` and this many entries.

Each entry refines the cost estimates.
"""
LOOK_MS: Final = 50.0
"""The interval between measurements of the queue."""
RETRY_MS_MIN: Final = 100
RETRY_MS_MAX: Final = 10_000
"""The bounds of a retry delay. A cost estimate can be far too high, and would then keep clients away from an idle leader.

The maximum exceeds a client's default patience (`OVERLOADED_MS`), so that such a client still reports the overload at once.
"""
SLOW_MS: Final = 10.0
"""After an entry takes this long, all commands go through the queue for `ALERT_MS`, even under light load."""
ALERT_MS: Final = 5_000.0
PACE_KEPT: Final = 0.5
"""The decay factor that each applied entry applies to the moving average of the pace."""
PACE_LEAST_MS: Final = 1.0
"""Entries with less work are excluded from the pace, because they measure round-trip latency rather than throughput. Duplicate
commands produce such entries.
"""
PACE_MAX: Final = 10.0
"""Caps each sample of the pace, because a single disk stall does not predict the next entries."""

Arrived = list[tuple[StreamKey, list[Operation]]]

_payer = attrgetter("space", "principal")
_CLUSTER: Final = f"@{MOOT_AUTHORITY}"


def _is_external(principal: str) -> bool:
    """Whether a principal's commands come from outside the cluster, and may therefore be shed."""
    return not principal.endswith(_CLUSTER) or bool(webhook_of(principal))


class Refused(NamedTuple):
    """A command that was rejected because it would wait too long.

    retry_after_ms: the estimated time until it would have been served, at most `RETRY_MS_MAX`.
    """

    stream: StreamKey
    operation: Operation
    retry_after_ms: int


class _Queue:
    """The base class for a command queue. The more CPU time its commands have recently used, the lower the queue's priority.

    level_ms: the queue's recent CPU usage, in the form in which its `Account` stores it. It includes the estimated cost of
    commands that were dequeued but are not yet charged to the account.
    """

    __slots__ = ("account", "commands", "level_ms")

    def __init__(self, account: Account) -> None:
        self.account = account
        self.commands = 0
        self.level_ms = account.level_ms


Q = TypeVar("Q", bound=_Queue)


class _Order(Generic[Q]):
    """A priority queue of named command queues, ordered by their recent CPU usage (their level).

    A recorded level may be out of date, but levels only rise. To find the lowest queue, it is therefore enough to refresh the
    queue at the front until its level is current.
    """

    __slots__ = ("_heap", "_number", "queues")

    def __init__(self) -> None:
        self.queues: dict[str, Q] = {}
        self._heap: list[tuple[float, int, str]] = []
        self._number = 0

    def add(self, name: str, queue: Q) -> Q:
        """Add a queue that is not yet present."""
        self.queues[name] = queue
        self._number += 1
        heapq.heappush(self._heap, (queue.level_ms, self._number, name))
        return queue

    def first(self) -> Q | None:
        """Return the queue to serve next, or None if all are empty."""
        while self._heap:
            level_ms, _, name = self._heap[0]
            queue = self.queues[name]
            if not queue.commands:
                heapq.heappop(self._heap)
                del self.queues[name]
                continue
            queue.level_ms = max(queue.level_ms, queue.account.level_ms)
            if queue.level_ms == level_ms:
                return queue
            self._number += 1
            heapq.heapreplace(self._heap, (queue.level_ms, self._number, name))
        return None

    def set_aside(self) -> Callable[[], None]:
        """Temporarily remove the queue that `first` returned. Returns a function that restores it."""
        return partial(heapq.heappush, self._heap, heapq.heappop(self._heap))


class _Space(_Queue):
    """The queued commands of one space, grouped by principal.

    guess_ms: the assumed CPU time of a principal's commands until one of them has run.
    """

    __slots__ = ("guess_ms", "principals")

    def __init__(self, account: Account) -> None:
        super().__init__(account)
        self.principals: _Order[_Principal] = _Order()
        self.guess_ms = UNKNOWN_MS


class _Principal(_Queue):
    """The queued commands of one principal in one space.

    batches: the commands, in batches that are numbered in arrival order.
    counted: how many commands at the front were requeued. Their cost is already included in the recorded CPU usage.
    """

    __slots__ = ("batches", "counted", "space")

    def __init__(self, account: Account, space: _Space) -> None:
        super().__init__(account)
        self.space = space
        self.counted = 0
        self.batches: deque[tuple[int, StreamKey, list[Operation]]] = deque()

    @property
    def each_ms(self) -> float:
        """The estimated cost of one command."""
        return self.account.each_ms or self.space.account.each_ms or self.space.guess_ms

    @property
    def length(self) -> tuple[float, int]:
        """A sort key that orders queues from longest to shortest, and equally long ones from newest to oldest."""
        return -self.commands * self.each_ms, -self.batches[-1][0]


class Admission:
    """The admission queue of one shard's leader: schedules commands fairly and sheds load.

    shares: the node-wide usage accounting.
    """

    __slots__ = (
        "_ahead",
        "_alert_until_ms",
        "_crowded_entries",
        "_crowded_since_ms",
        "_due",
        "_ended_ms",
        "_first_number",
        "_last_number",
        "_look_ms",
        "_overtook",
        "_own",
        "_rests_until_ms",
        "_shares",
        "_spaces",
        "_taken_ms",
        "_took_ms",
        "_wall_ms",
        "commands",
    )

    def __init__(self, shares: FairShareAccounting) -> None:
        self._shares = shares
        self._spaces: _Order[_Space] = _Order()
        self._own: Arrived = []
        """The leader's own operations."""
        self.commands = 0
        """The number of queued commands, excluding the leader's own."""
        self._first_number = self._last_number = 0
        self._due: _Principal | None = None
        """The queue whose command was next but did not fit into the last entry."""
        self._overtook = False
        """Whether the last entry started with such a deferred command."""
        self._rests_until_ms = -math.inf
        """The end of a pause during which only very expensive commands are queued, and the node is kept free for other work."""
        self._taken_ms = 0.0
        self._ahead: list[tuple[LogIndex, float]] = []
        """The proposed entries that are not yet applied, each with its estimated work."""
        self._look_ms = 0.0
        self._crowded_since_ms: float | None = None
        """When the current overload began. `_crowded_entries` counts the entries applied since then."""
        self._crowded_entries = 0
        self._alert_until_ms = 0.0
        self._ended_ms: float | None = None
        """When the last entry was applied, provided that commands have been queued ever since."""
        self._wall_ms = self._took_ms = 0.0

    # -- queuing -----------------------------------------------------------------------------------------------------

    @property
    def at_rest(self) -> bool:
        """Whether the queue is empty."""
        return not self.commands and not self._own

    def calm(self, now_ms: float) -> bool:
        """Return whether a few more commands may bypass the queue."""
        return not self.commands and not self._own and now_ms >= self._alert_until_ms

    def lets_through(self, arrived: Arrived, applied: LogIndex) -> bool:
        """Return whether these commands may bypass the queue, because the next `take` would return all of them anyway.

        That holds if no command is queued, all are expected to be cheap, and together they fit into a slice.
        """
        if not self.at_rest or not self._has_room(applied):
            return False
        work_ms, estimate = 0.0, self._shares.estimate_ms
        for _, operations in arrived:
            for payer, group in groupby(operations, _payer):
                each_ms = estimate(*payer)
                work_ms += CHEAP_SHARE * each_ms * len(list(group))
                if each_ms >= CHEAP_MS or work_ms > SLICE_MS:
                    return False
        self._taken_ms = work_ms
        return True

    def add(self, arrived: Arrived, now_ms: float) -> None:
        """Enqueue newly arrived commands."""
        self._rests_until_ms = -math.inf if arrived else self._rests_until_ms
        for stream, operations in arrived:
            if stream == NOBODY:
                self._own.append((stream, operations))
                continue
            for payer, group in groupby(operations, _payer):
                self._last_number += 1
                batch = list(group)
                self._queue(payer, len(batch), now_ms).batches.append((self._last_number, stream, batch))

    def put_back(self, left: Arrived, now_ms: float) -> None:
        """Requeue commands that could not be proposed yet, ahead of the other commands of their principals."""
        self._rests_until_ms = -math.inf if left else self._rests_until_ms
        if self._overtook:
            self._due = None  # otherwise commands that each fill an entry could starve these
        for stream, operations in reversed(left):
            if stream == NOBODY:
                self._own.insert(0, (stream, operations))
                continue
            for payer, batch in reversed([(payer, list(group)) for payer, group in groupby(operations, _payer)]):
                self._first_number -= 1
                who = self._queue(payer, len(batch), now_ms)
                who.batches.appendleft((self._first_number, stream, batch))
                who.counted += len(batch)

    def take_all(self) -> Arrived:
        """Remove and return all queued commands, in arrival order."""
        own, self._own = self._own, []
        batches = [
            batch for space in self._spaces.queues.values() for who in space.principals.queues.values() for batch in who.batches
        ]
        self._spaces, self._due, self.commands = _Order(), None, 0
        return own + [(stream, operations) for _, stream, operations in sorted(batches, key=lambda batch: batch[0])]

    def _queue(self, payer: tuple[str, str], more: int, now_ms: float) -> _Principal:
        """Return the queue of a principal in a space, and add `more` to its command count."""
        space_name, principal = payer
        space = self._spaces.queues.get(space_name)
        if space is None:
            space = self._spaces.add(space_name, _Space(self._shares.space(space_name, now_ms)))
        who = space.principals.queues.get(principal)
        if who is None:
            account = self._shares.space(space_name, now_ms).principal(principal, now_ms)
            who = space.principals.add(principal, _Principal(account, space))
        self._count(who, more)
        return who

    def _count(self, who: _Principal, more: int) -> None:
        who.commands += more
        who.space.commands += more
        self.commands += more

    # -- scheduling --------------------------------------------------------------------------------------------------

    @property
    def deadline_ms(self) -> float:
        """When the pause for expensive commands ends. Infinite if there is no pause."""
        return self._rests_until_ms if self._rests_until_ms > -math.inf else math.inf

    def wake(self, now_ms: float) -> None:
        """End the pause if `deadline_ms` has passed."""
        if now_ms >= self._rests_until_ms:
            self._rests_until_ms = -math.inf

    def ready(self, applied: LogIndex) -> bool:
        """Return whether `take` has commands for the next entry.

        Commands stay queued while the log holds more than a slice of unapplied work, because they cannot be reordered once
        logged.
        """
        return not self.at_rest and self._rests_until_ms == -math.inf and self._has_room(applied)

    def _has_room(self, applied: LogIndex) -> bool:
        while self._ahead and self._ahead[0][0] <= applied:
            del self._ahead[0]
        return sum(work_ms for _, work_ms in self._ahead) <= SLICE_MS

    def take(self, now_ms: float) -> Arrived:
        """Dequeue the commands for the next entry."""
        taken, self._own = self._own, []
        due, self._due = self._due, None
        self._overtook = due is not None
        self._taken_ms = 0.0
        rests_until_ms = self._shares.rests_until_ms
        most_ms = DEAR_MS if rests_until_ms > now_ms else math.inf
        resting: list[Callable[[], None]] = []
        while self._taken_ms < SLICE_MS:
            who = due if due is not None and due.commands and due.each_ms < most_ms else self._next(most_ms, resting)
            due = None
            if who is None:
                if resting and not taken:
                    self._rests_until_ms = rests_until_ms
                break
            each_ms = who.each_ms
            each_ms = each_ms if each_ms >= CHEAP_MS else CHEAP_SHARE * each_ms
            if self._taken_ms and self._taken_ms + each_ms > SLICE_MS:
                self._due = who  # otherwise cheap commands could starve it
                break
            number, stream, operations = who.batches.popleft()
            count = max(1, int(TURN_MS / each_ms))
            if len(operations) > count:
                who.batches.appendleft((number, stream, operations[count:]))
                operations = operations[:count]
            self._count(who, -len(operations))
            taken.append((stream, operations))
            self._taken_ms += each_ms * len(operations)
            counted = min(who.counted, len(operations))
            who.counted -= counted
            if work_ms := each_ms * (len(operations) - counted):
                who.level_ms = raised(who.level_ms, now_ms, work_ms)
                who.space.level_ms = raised(who.space.level_ms, now_ms, work_ms)
        for put_back in resting:
            put_back()
        return taken

    def _next(self, most_ms: float, resting: list[Callable[[], None]]) -> _Principal | None:
        """Return the queue to serve next, skipping those whose commands take `most_ms` or longer.

        resting: collects the functions that restore the skipped queues.
        """
        while (space := self._spaces.first()) is not None:
            while (who := space.principals.first()) is not None:
                if who.each_ms < most_ms:
                    return who
                resting.append(space.principals.set_aside())
            resting.append(self._spaces.set_aside())
        return None

    def proposed(self, last: LogIndex) -> None:
        """Record that the commands of the last `take` were appended to the log, up to index `last`."""
        if self._taken_ms:
            self._ahead.append((last, self._taken_ms))
            self._taken_ms = 0.0

    def applied(self, now_ms: float, took_ms: float, spaces: Set[str]) -> None:
        """Record that an entry with commands for `spaces` took `took_ms` to apply."""
        for name in spaces:
            # Duplicates and commands after a sequence gap do not run, so they yield no cost estimate. Unless the guess decays,
            # thousands of them would be rejected.
            if (space := self._spaces.queues.get(name)) is not None:
                space.guess_ms = max(LEAST_MS, space.guess_ms / 2)
        if took_ms >= SLOW_MS:
            self._alert_until_ms = now_ms + ALERT_MS
        self._crowded_entries += 1
        if not self.commands:
            self._crowded_since_ms = None
        elif self._crowded_since_ms is not None and self._crowded_entries < PATIENCE_ENTRIES:
            # Many fast entries fit between two measurements. If the process stalled after them, the overload would appear to
            # have been continuous.
            self._look_ms = now_ms
        if self._ended_ms is not None and took_ms >= PACE_LEAST_MS:
            self._wall_ms = PACE_KEPT * self._wall_ms + min(now_ms - self._ended_ms, PACE_MAX * took_ms)
            self._took_ms = PACE_KEPT * self._took_ms + took_ms
        rests = self._shares.rests_until_ms > now_ms
        self._ended_ms = now_ms if self.commands and not rests else None

    # -- load shedding -----------------------------------------------------------------------------------------------

    @property
    def _pace(self) -> float:
        """The elapsed time per millisecond of applied work. The node also does other work, and may wait for its disk."""
        return max(1.0, self._wall_ms / self._took_ms) if self._took_ms else 1.0

    def refuse(self, now_ms: float) -> list[Refused]:
        """Remove and return the commands that would wait too long.

        Each step drops the newest command of the principal with the longest queue, in the space with the longest queue.
        """
        if now_ms < self._look_ms and self.commands <= COMMANDS_MAX:
            return NO_ITEMS
        self._look_ms = now_ms + LOOK_MS
        pace, room_ms, spaces = self._pace, 0.0, []
        for place, space in enumerate(self._spaces.queues.values()):
            queues = space.principals.queues.items()
            waiting = [(who.length, who) for name, who in queues if who.commands and _is_external(name)]
            heapq.heapify(waiting)
            spaces.append((sum(length for (length, _), _ in waiting), place, waiting))
            room_ms += spaces[-1][0]
        room_ms += WAIT_MS_MAX / pace
        if room_ms >= 0:
            self._crowded_since_ms = None
        elif self._crowded_since_ms is None:
            self._crowded_since_ms, self._crowded_entries = now_ms, 0
        patient = self._crowded_since_ms is None or now_ms - self._crowded_since_ms < PATIENCE_MS
        patient = patient or self._crowded_entries < PATIENCE_ENTRIES
        heapq.heapify(spaces)
        cut: list[tuple[StreamKey, Operation, float]] = []
        while spaces and (self.commands > COMMANDS_MAX or (room_ms < 0 and not patient and self.commands > COMMANDS_KEPT)):
            length, place, waiting = spaces[0]
            if not waiting:
                heapq.heappop(spaces)
                continue
            who = waiting[0][1]
            _, stream, operations = who.batches[-1]
            cut.append((stream, operations.pop(), who.each_ms))
            if not operations:
                who.batches.pop()
            self._count(who, -1)
            room_ms += who.each_ms
            heapq.heapreplace(spaces, (length + who.each_ms, place, waiting))
            if who.commands:
                heapq.heapreplace(waiting, (who.length, who))
            else:
                heapq.heappop(waiting)
        ahead_ms, refused = WAIT_MS_MAX - room_ms * pace, []
        for stream, operation, each_ms in reversed(cut):  # stagger the retries
            ahead_ms += each_ms * pace
            refused.append(Refused(stream, operation, min(max(RETRY_MS_MIN, int(ahead_ms)), RETRY_MS_MAX)))
        return refused
