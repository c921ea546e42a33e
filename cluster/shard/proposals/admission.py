"""Decides which commands a leader proposes next, and which it refuses because they would wait for too long.

While few commands arrive and each is quick, nothing of this is asked. Otherwise they wait here, each for the turn of its space
and its principal. An entry gets a slice of work: first from the space that has used least of the node's time lately, and there
from the principal that has. So a single message waits for a slice, and not for all that somebody else has sent.

The bound is time, because a number is wrong for cheap or for dear commands. How long a command takes is known once others like
it have run. So nothing is refused before there was too much for a while, in which the estimates get better.

Invariants
- The commands of one principal in one space leave in the order in which they came.
- A refused command was never proposed.
- Commands of the leader itself, of the cluster and of documents are never refused.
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

from cluster.empty import NO_ITEMS
from cluster.ids import MOOT_AUTHORITY, LogIndex
from cluster.session.operations import Operation
from cluster.shard.messages.ready import NOBODY, StreamKey
from cluster.shard.model.fair_shares import DEAR_MS, LEAST_MS, UNKNOWN_MS, Account, FairShareAccounting, raised

SLICE_MS: Final = DEAR_MS
"""An entry gets so much work, or one command that takes longer. The next one is proposed while it is applied."""
CHEAP_MS: Final = 1.0
CHEAP_SHARE: Final = 0.25
"""A command that takes less counts for so much of its time in a slice. Large batches make such commands cheaper, and on a busy
machine they take longer than they work."""
TURN_MS: Final = 2.0
"""A principal gets so much of it before others have their turn, or one command."""
WAIT_MS_MAX: Final = 2_000.0
"""Commands that would wait for longer are refused. Clients give up after some seconds, so a longer queue is work for nobody."""
COMMANDS_MAX: Final = 65_536
"""So many commands may wait, however cheap they are."""
COMMANDS_KEPT: Final = 4
"""So many may always wait, however dear they are: mostly for each other."""
PATIENCE_MS: Final = 250.0
PATIENCE_ENTRIES: Final = 8
"""Commands are refused once there have been too many for so long, and for so many entries. Each entry corrects what is known of
their cost."""
LOOK_MS: Final = 50.0
"""How often the queue is measured."""
RETRY_MS_MIN: Final = 100
SLOW_MS: Final = 10.0
"""After an entry that took so long, even a few commands wait for their turn, for `ALERT_MS`."""
ALERT_MS: Final = 5_000.0
PACE_KEPT: Final = 0.5
"""How much earlier entries count in the pace when one more is applied."""
PACE_LEAST_MS: Final = 1.0
"""An entry with less work tells how long a round takes, and not how fast work is done. Repeated commands make such entries."""
PACE_MAX: Final = 10.0
"""A disk that hung once says little about the next entries."""

Arrived = list[tuple[StreamKey, list[Operation]]]

_payer = attrgetter("space", "principal")
_CLUSTER: Final = f"@{MOOT_AUTHORITY}"


class Refused(NamedTuple):
    """A command that would wait for too long. retry_after_ms: when its turn would be."""

    stream: StreamKey
    operation: Operation
    retry_after_ms: int


class _Queue:
    """Commands that wait. level_ms: see `Account`; it also has what was taken from here and is not charged yet."""

    __slots__ = ("account", "commands", "level_ms")

    def __init__(self, account: Account) -> None:
        self.account = account
        self.commands = 0
        self.level_ms = account.level_ms


Q = TypeVar("Q", bound=_Queue)


class _Order(Generic[Q]):
    """Queues by name, and by level. Levels only rise, so it is enough to look again at the lowest."""

    __slots__ = ("_heap", "_number", "queues")

    def __init__(self) -> None:
        self.queues: dict[str, Q] = {}
        self._heap: list[tuple[float, int, str]] = []
        self._number = 0

    def add(self, name: str, queue: Q) -> Q:
        """A queue that is not here yet."""
        self.queues[name] = queue
        self._number += 1
        heapq.heappush(self._heap, (queue.level_ms, self._number, name))
        return queue

    def first(self) -> Q | None:
        """The one whose turn it is. None if nothing waits."""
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
        """Leave out the one that `first` has returned. Returns what puts it back."""
        return partial(heapq.heappush, self._heap, heapq.heappop(self._heap))


class _Space(_Queue):
    """All that waits in one space. guess_ms: what a command is taken to cost while none has run."""

    __slots__ = ("guess_ms", "principals")

    def __init__(self, account: Account) -> None:
        super().__init__(account)
        self.principals: _Order[_Principal] = _Order()
        self.guess_ms = UNKNOWN_MS


class _Principal(_Queue):
    """The commands of one principal in one space. batches: with the number of each in the order of arrival. counted: how many
    of the first ones were put back, and so have raised the levels already.
    """

    __slots__ = ("batches", "counted", "space")

    def __init__(self, account: Account, space: _Space) -> None:
        super().__init__(account)
        self.space = space
        self.counted = 0
        self.batches: deque[tuple[int, StreamKey, list[Operation]]] = deque()

    @property
    def each_ms(self) -> float:
        """What one of its commands takes, as far as that is known."""
        return self.account.each_ms or self.space.account.each_ms or self.space.guess_ms

    @property
    def length(self) -> tuple[float, int]:
        """Orders queues from the longest to the shortest, and equal ones from the newest to the oldest."""
        return -self.commands * self.each_ms, -self.batches[-1][0]


class Admission:
    """Of one shard, while this replica leads it. shares: those of the node."""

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
        """What the leader itself asks for."""
        self.commands = 0
        """How many others wait."""
        self._first_number = self._last_number = 0
        self._due: _Principal | None = None
        """The command whose turn it was, when the last entry had no room for it."""
        self._overtook = False
        """Whether the last entry began with such a command."""
        self._rests_until_ms = -math.inf
        """Until then only commands are left that take very long, and the node is kept free for others."""
        self._taken_ms = 0.0
        self._ahead: list[tuple[LogIndex, float]] = []
        """Entries that are proposed and not applied yet, and the work in them."""
        self._look_ms = 0.0
        self._crowded_since_ms: float | None = None
        """Since when there is too much, and how many entries were applied since."""
        self._crowded_entries = 0
        self._alert_until_ms = 0.0
        self._ended_ms: float | None = None
        """When the last entry was applied, if others have waited ever since."""
        self._wall_ms = self._took_ms = 0.0

    # -- what waits --------------------------------------------------------------------------------------------------

    @property
    def at_rest(self) -> bool:
        """Whether nothing waits."""
        return not self.commands and not self._own

    def calm(self, now_ms: float) -> bool:
        """Whether a few more commands need not wait for their turn."""
        return not self.commands and not self._own and now_ms >= self._alert_until_ms

    def add(self, arrived: Arrived, now_ms: float) -> None:
        """Commands have arrived."""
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
        """These were taken and could not be proposed yet. They come before all others of their principals."""
        self._rests_until_ms = -math.inf if left else self._rests_until_ms
        if self._overtook:
            self._due = None  # otherwise commands that fill an entry each could come before these for ever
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
        """Everything that waits, in the order of its arrival."""
        own, self._own = self._own, []
        batches = [
            batch for space in self._spaces.queues.values() for who in space.principals.queues.values() for batch in who.batches
        ]
        self._spaces, self._due, self.commands = _Order(), None, 0
        return own + [(stream, operations) for _, stream, operations in sorted(batches, key=lambda batch: batch[0])]

    def _queue(self, payer: tuple[str, str], more: int, now_ms: float) -> _Principal:
        """The queue of a principal in a space, which gets so many more commands."""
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

    # -- turns -------------------------------------------------------------------------------------------------------

    @property
    def deadline_ms(self) -> float:
        """When the commands that rest can go on. Infinite if none does."""
        return self._rests_until_ms if self._rests_until_ms > -math.inf else math.inf

    def wake(self, now_ms: float) -> None:
        """See `deadline_ms`."""
        if now_ms >= self._rests_until_ms:
            self._rests_until_ms = -math.inf

    def ready(self, applied: LogIndex) -> bool:
        """Whether `take` has something for the next entry. While much is in the log and not applied yet, it has to wait: there
        it could not be overtaken any more.
        """
        if (not self.commands and not self._own) or self._rests_until_ms > -math.inf:
            return False
        while self._ahead and self._ahead[0][0] <= applied:
            del self._ahead[0]
        return sum(work_ms for _, work_ms in self._ahead) <= SLICE_MS

    def take(self, now_ms: float) -> Arrived:
        """The commands for the next entry."""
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
                self._due = who  # otherwise others that are cheap could come before it for ever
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
        """Whose turn it is. Those whose commands take `most_ms` or longer rest. resting: gets what puts them back."""
        while (space := self._spaces.first()) is not None:
            while (who := space.principals.first()) is not None:
                if who.each_ms < most_ms:
                    return who
                resting.append(space.principals.set_aside())
            resting.append(self._spaces.set_aside())
        return None

    def proposed(self, last: LogIndex) -> None:
        """What was taken last is in the log, up to this entry."""
        if self._taken_ms:
            self._ahead.append((last, self._taken_ms))
            self._taken_ms = 0.0

    def applied(self, now_ms: float, took_ms: float, spaces: Set[str]) -> None:
        """An entry was applied in so long, with commands of these spaces."""
        for name in spaces:
            # Repeats, and commands behind a gap, do not run. So they tell no cost, and thousands of them would be refused.
            if (space := self._spaces.queues.get(name)) is not None:
                space.guess_ms = max(LEAST_MS, space.guess_ms / 2)
        if took_ms >= SLOW_MS:
            self._alert_until_ms = now_ms + ALERT_MS
        self._crowded_entries += 1
        if not self.commands:
            self._crowded_since_ms = None
        elif self._crowded_since_ms is not None and self._crowded_entries < PATIENCE_ENTRIES:
            # Many quick entries fit between two looks. If the process stood still after them, it would seem to have been too
            # much all the time.
            self._look_ms = now_ms
        if self._ended_ms is not None and took_ms >= PACE_LEAST_MS:
            self._wall_ms = PACE_KEPT * self._wall_ms + min(now_ms - self._ended_ms, PACE_MAX * took_ms)
            self._took_ms = PACE_KEPT * self._took_ms + took_ms
        rests = self._shares.rests_until_ms > now_ms
        self._ended_ms = now_ms if self.commands and not rests else None

    # -- refusals ----------------------------------------------------------------------------------------------------

    @property
    def _pace(self) -> float:
        """How long it takes to apply a millisecond of work. The node does other things too, and may wait for its disk."""
        return max(1.0, self._wall_ms / self._took_ms) if self._took_ms else 1.0

    def refuse(self, now_ms: float) -> list[Refused]:
        """Take out what would wait for too long: of the space with the longest queue, and there of the principal with the
        longest, what came last.
        """
        if now_ms < self._look_ms and self.commands <= COMMANDS_MAX:
            return NO_ITEMS
        self._look_ms = now_ms + LOOK_MS
        pace, room_ms, spaces = self._pace, 0.0, []
        for place, space in enumerate(self._spaces.queues.values()):
            queues = space.principals.queues.items()
            waiting = [(who.length, who) for name, who in queues if who.commands and not name.endswith(_CLUSTER)]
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
        for stream, operation, each_ms in reversed(cut):  # each one later, so that they do not all return at once
            ahead_ms += each_ms * pace
            refused.append(Refused(stream, operation, max(RETRY_MS_MIN, int(ahead_ms))))
        return refused
