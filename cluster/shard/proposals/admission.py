"""Admission control: selects the commands that a leader proposes next, and rejects those that would wait too long.

Under light load, commands bypass the queue. Otherwise they are queued by space and payer. Each entry gets one time slice of
work, taken first from the space that has used the least of the node's time recently, and within that space from the payer that
has used the least. A single message therefore waits for one slice, not for another client's whole backlog. With
preemption, one payer gets only a portion of that slice while the node has other clients.

A command that gets no clearance (`cluster.shard.scheduling.clearances`) moves to a suspended flow for its principal and
document. The principal's commands for other documents can then overtake it.

The queue is bounded by estimated time, because no fixed count suits both cheap and expensive commands. A command's cost is
known only after similar commands have run, so rejections start only after a sustained overload, during which the estimates
improve.

Invariants
- The commands of one principal for one document leave in arrival order.
- A rejected command was never proposed.
- Background commands, and commands from the cluster and from documents, are never rejected.
"""

from __future__ import annotations

import heapq
import math
from collections import defaultdict, deque
from collections.abc import Iterable
from itertools import groupby
from operator import attrgetter
from typing import Final, NamedTuple

from cluster.documents.fibers import FIBERS
from cluster.documents.http.webhooks import webhook_of
from cluster.foundation.empty import NO_ITEMS
from cluster.foundation.session.operations import Operation
from cluster.ids import MOOT_AUTHORITY, LogIndex, Name, ShardId
from cluster.shard.accounting.fair_shares import LEAST_MS, UNKNOWN_MS, Account, SpaceAccount, count_by_payer, payer_of, usage_ms
from cluster.shard.messages.ready import StreamKey
from cluster.shard.scheduling.clearances import NEXT_ENTRY, SLOW_LANE, Job, Wait
from cluster.shard.scheduling.fair_queue import FairQueue, Flow
from cluster.shard.scheduling.handler_costs import EXPENSIVE_MS, HandlerCost
from cluster.shard.scheduling.scheduler import Claimant, Scheduler, handler_of

SLICE_MS: Final = EXPENSIVE_MS
"""The work budget of one batch, which a single long command may exceed. The batcher may divide it into several entries.

The next batch is proposed while this one is applied.
"""
PORTION_MS: Final = 3.0
"""The measured time of one payer's commands in a batch, while the node has other clients. It covers at least one command.

Like the time slice of a paused run, it is what those clients wait for. A lone client keeps the more efficient large batches.
"""
CHEAP_MS: Final = 1.0
CHEAP_SHARE: Final = 0.25
"""A command that takes less than `CHEAP_MS` counts against the slice with this fraction of its time. Such commands get cheaper
in large batches.
"""
TURN_MS: Final = 2.0
"""The quantum that a principal gets before others are served. It always covers at least one command."""
WAIT_MS_MAX: Final = 2_000.0
"""Commands that would wait longer are rejected. Clients time out after a few seconds, so a longer queue is wasted work."""
COMMANDS_MAX: Final = 65_536
"""The maximum number of queued commands from clients, however cheap they are."""
PAYLOADS_BYTES_MAX: Final = 32 * 1024 * 1024
"""The maximum total size of their payloads. A single command may exceed it, as the restore of the largest state does."""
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

IncomingOperations = list[tuple[StreamKey, list[Operation]]]

_payer = attrgetter("space", "principal")
_payload = attrgetter("payload")
_CLUSTER: Final = f"@{MOOT_AUTHORITY}"


def _is_external(principal: str) -> bool:
    """Whether a principal's commands come from outside the cluster, and may therefore be shed."""
    return not principal.endswith(_CLUSTER) or bool(webhook_of(principal))


class ShedCommand(NamedTuple):
    """A command that was rejected because it would wait too long.

    retry_after_ms: the estimated time until it would have been served, at most `RETRY_MS_MAX`.
    """

    stream: StreamKey
    operation: Operation
    retry_after_ms: int


class AdmittedBatch(NamedTuple):
    """The commands for the next entry. The background commands go first."""

    jobs: list[Job]
    arrived: IncomingOperations


class _Commands(Flow):
    """The commands of one principal in one space: all of them, or those for one document that had to wait.

    batches: the commands, in batches that are numbered in arrival order.
    counted: how many commands at the front were requeued. Their cost is already included in the recorded CPU usage.
    cost: the handler that it last had to wait for.
    """

    __slots__ = ("_guesses", "_space_account", "batches", "commands", "cost", "counted", "key", "principal")

    def __init__(
        self, space: str, principal: str, key: str | None, account: Account, of_space: SpaceAccount, guesses: dict[str, float]
    ) -> None:
        super().__init__(space, (principal, key), account)
        self._space_account = of_space
        self._guesses = guesses
        self.principal = principal
        self.key = key
        self.batches: deque[tuple[int, StreamKey, list[Operation]]] = deque()
        self.commands = self.counted = 0
        self.cost: HandlerCost | None = None

    @property
    def expected_ms(self) -> float:
        return 0.0 if self.cost is None else self.cost.expected_ms(self.key or "", self.principal)

    @property
    def each_ms(self) -> float:
        """The estimated cost of one command."""
        if self.cost is not None and (expected_ms := self.expected_ms):
            return max(expected_ms, LEAST_MS)
        return self.account.each_ms or self._space_account.each_ms or self._guesses.get(self.space, UNKNOWN_MS)

    def rank(self, now_ms: float) -> tuple[float, int]:
        """Return a sort key that starts with the flow that would finish last, and among equal flows with the newest."""
        return -usage_ms(self.account.level_ms, now_ms) - self.commands * self.each_ms, -self.batches[-1][0]


class _Jobs(Flow):
    """The background commands of one document with one sender. Their handler's window limits their share of an entry."""

    __slots__ = ("cost", "jobs", "key", "principal")

    def __init__(self, job: Job, account: Account) -> None:
        super().__init__(job.command.space, _name_of(job), account, is_background=not job.is_awaited)
        self.key = job.command.key
        self.principal = job.command.principal
        self.jobs: deque[Job] = deque()
        self.cost: HandlerCost | None = None

    @property
    def expected_ms(self) -> float:
        return 0.0 if self.cost is None else self.cost.expected_ms(self.key, self.principal)


def _name_of(job: Job) -> tuple[str, str, bool]:
    return job.command.principal, job.command.key, job.is_awaited


class Admission:
    """The admission queue of one shard's leader: schedules commands fairly and sheds load.

    commands: the number of queued commands, excluding background commands.
    """

    __slots__ = (
        "_ahead",
        "_alert_until_ms",
        "_crowded_entries",
        "_crowded_since_ms",
        "_due",
        "_ended_ms",
        "_first_number",
        "_guesses",
        "_last_number",
        "_look_ms",
        "_overtook",
        "_payloads_bytes",
        "_queue",
        "_resumed_ms",
        "_scheduler",
        "_shard",
        "_taken_ms",
        "_throttled",
        "_took_ms",
        "_waiting_flows",
        "_wall_ms",
        "commands",
    )

    def __init__(self, scheduler: Scheduler, shard: ShardId) -> None:
        self._scheduler = scheduler
        self._shard = shard
        self._queue: FairQueue[_Commands | _Jobs] = FairQueue(scheduler, Claimant(shard, reads=False))

        self.commands = self._payloads_bytes = 0
        self._waiting_flows = 0
        """The number of flows that hold a principal's commands for one document."""
        self._throttled: dict[HandlerCost, None] = {}
        """The handlers for whose window a flow waits."""
        self._guesses: dict[str, float] = {}
        """The assumed cost of commands in spaces whose commands have been logged but have not run."""

        self._first_number = self._last_number = 0
        self._due: _Commands | None = None
        """The flow whose command was next but did not fit into the last entry."""
        self._overtook = False
        """Whether the last entry started with such a deferred command."""

        self._taken_ms = 0.0
        self._ahead: list[tuple[LogIndex, float]] = []
        """The proposed entries that are not yet applied, each with its estimated work."""
        self._look_ms = 0.0
        self._crowded_since_ms: float | None = None
        """When the current overload began. `_crowded_entries` counts the entries applied since then."""
        self._crowded_entries = 0
        self._alert_until_ms = 0.0
        self._ended_ms: float | None = None
        """When the last entry was applied, provided that commands have been ready ever since."""
        self._wall_ms = self._took_ms = 0.0
        self._resumed_ms = 0.0
        """The time of the paused runs that have finished since the last entry was applied."""

    # -- queuing -----------------------------------------------------------------------------------------------------

    @property
    def at_rest(self) -> bool:
        """Whether the queue is empty."""
        return not self._queue

    def calm(self, now_ms: float) -> bool:
        """Return whether a few more commands may bypass the queue."""
        return not self._queue and now_ms >= self._alert_until_ms

    def lets_through(self, arrived: IncomingOperations, applied: LogIndex) -> bool:
        """Return whether these commands may bypass the queue, because the next `take` would return all of them anyway.

        That holds if no command is queued, all are expected to be cheap, and they fit into a slice and their portions.
        """
        if self._queue or not self._has_room(applied):
            return False
        work_ms = 0.0
        counts: defaultdict[tuple[str, str], int] = defaultdict(int)
        estimate = self._scheduler.shares.estimate_ms
        for _, operations in arrived:
            for payer, count in count_by_payer(operations):
                each_ms = estimate(*payer)
                counts[payer] += count
                work_ms += CHEAP_SHARE * each_ms * count
                if each_ms >= CHEAP_MS or work_ms > SLICE_MS:
                    return False
        if any(count > 1 and count > self._portion(*payer) for payer, count in counts.items()):
            return False
        self._taken_ms = work_ms
        return True

    def _portion(self, space: str, principal: str) -> int:
        """Return how many commands of one payer a batch may have."""
        scheduler = self._scheduler
        each_ms = scheduler.shares.measured_ms(space, principal)
        if not (each_ms and FIBERS.enabled and scheduler.is_shared):
            return COMMANDS_MAX
        # `each_ms` includes a share of an entry's fixed cost, so rounding down could keep batches of one command forever.
        return math.ceil(PORTION_MS / each_ms)

    def add(self, arrived: IncomingOperations, now_ms: float, jobs: Iterable[Job] = ()) -> None:
        """Enqueue new commands."""
        for job in jobs:
            self._jobs_of(job, now_ms).jobs.append(job)
        for stream, operations in arrived:
            for (space, principal), group in groupby(operations, _payer):
                self._last_number += 1
                batch = list(group)
                flow = self._commands_of(space, principal, None, now_ms)
                flow.batches.append((self._last_number, stream, batch))
                self._count(flow, batch, 1)

    def put_back(self, left: IncomingOperations, now_ms: float, jobs: list[Job] = NO_ITEMS) -> None:
        """Requeue commands that did not fit into the last step, ahead of the other commands of their payers."""
        if self._overtook and left:
            self._due = None  # otherwise commands that each fill an entry could starve these
        for job in reversed(jobs):
            self._jobs_of(job, now_ms).jobs.appendleft(job)
        for stream, operations in reversed(left):
            for flow_name, batch in reversed([(name, list(group)) for name, group in groupby(operations, self._flow_name)]):
                self._prepend(self._commands_of(*flow_name, now_ms), stream, batch)

    def postpone(self, waiting: list[tuple[StreamKey, Operation | Job, Wait]], now_ms: float) -> None:
        """Requeue commands without a clearance, and suspend their flows. Call after `put_back`, whose commands are newer."""
        flows: list[tuple[_Commands | _Jobs, Wait]] = []
        for stream, command, wait in reversed(waiting):
            flow: _Commands | _Jobs
            if isinstance(command, Job):
                flow = self._jobs_of(command, now_ms)
                flow.jobs.appendleft(command)
            else:
                flow = self._commands_of(command.space, command.principal, command.key, now_ms)
                self._prepend(flow, stream, [command])
            flows.append((flow, wait))

        for flow, (reason, until_ms, cost) in reversed(flows):
            flow.cost = cost or flow.cost
            if reason == SLOW_LANE and cost is not None:
                self._queue.await_lane(flow, cost, flow.key or "")
            elif isinstance(reason, HandlerCost):
                self._throttle(flow, reason)
            else:
                self._queue.suspend(flow, reason, until_ms)
        self.wake(now_ms)

    def _throttle(self, flow: _Commands | _Jobs, cost: HandlerCost) -> None:
        """Suspend a flow until a handler's window has room."""
        self._queue.suspend(flow, cost)
        self._throttled[cost] = cost.waiting[self._shard] = None

    def _unthrottle(self, cost: HandlerCost) -> None:
        del self._throttled[cost], cost.waiting[self._shard]

    def take_all(self) -> AdmittedBatch:
        """Remove and return all queued commands, those of clients in arrival order."""
        flows = [flow for flows in self._queue.by_space() for flow in flows]
        for flow in flows:
            self._remove(flow)
        for cost in list(self._throttled):
            self._unthrottle(cost)
        self._due = None
        self.commands = 0
        self._payloads_bytes = 0
        batches = sorted([batch for flow in flows if isinstance(flow, _Commands) for batch in flow.batches], key=lambda b: b[0])
        jobs = [job for flow in flows if isinstance(flow, _Jobs) for job in flow.jobs]
        return AdmittedBatch(jobs, [(stream, operations) for _, stream, operations in batches])

    def _flow_name(self, operation: Operation) -> tuple[str, str, str | None]:
        """Return the space, principal and key of the flow to which an operation belongs."""
        space = operation.space
        principal = operation.principal
        key = operation.key
        return space, principal, key if self._waiting_flows and self._queue.find(space, (principal, key)) else None

    def _commands_of(self, space: str, principal: str, key: str | None, now_ms: float) -> _Commands:
        flow = self._queue.find(space, (principal, key))
        if flow is None:
            of_space = self._scheduler.shares.space(space, now_ms)
            flow = _Commands(space, principal, key, of_space.principal(principal, now_ms), of_space, self._guesses)
            self._queue.add(flow, now_ms)
            self._waiting_flows += key is not None
        assert isinstance(flow, _Commands)
        return flow

    def _jobs_of(self, job: Job, now_ms: float) -> _Jobs:
        space = job.command.space
        key = job.command.key
        flow = self._queue.find(space, _name_of(job))
        if flow is None:
            flow = _Jobs(job, self._scheduler.shares.space(space, now_ms).principal(payer_of(key), now_ms))
            self._queue.add(flow, now_ms)
        assert isinstance(flow, _Jobs)
        return flow

    def _prepend(self, flow: _Commands, stream: StreamKey, batch: list[Operation]) -> None:
        self._first_number -= 1
        flow.batches.appendleft((self._first_number, stream, batch))
        flow.counted += len(batch)
        self._count(flow, batch, 1)

    def _count(self, flow: _Commands, operations: list[Operation], sign: int) -> None:
        """Record that operations have joined a flow (sign 1) or left it (sign -1)."""
        more = sign * len(operations)
        self._payloads_bytes += sign * sum(map(len, map(_payload, operations)))
        flow.commands += more
        self.commands += more
        if not flow.commands:
            self._remove(flow)

    def _remove(self, flow: _Commands | _Jobs) -> None:
        self._queue.remove(flow)
        self._waiting_flows -= isinstance(flow, _Commands) and flow.key is not None

    # -- suspended flows ---------------------------------------------------------------------------------------------

    @property
    def deadline_ms(self) -> float:
        """When `wake` may next resume a flow. Infinite if none waits for a time."""
        deadline_ms = self._queue.deadline_ms
        return min(deadline_ms, *[cost.reopens_ms for cost in self._throttled]) if self._throttled else deadline_ms

    def wake(self, now_ms: float) -> None:
        """Resume the flows whose wait is over."""
        self._queue.wake(now_ms)
        for cost in list(self._throttled):
            self._queue.resume(cost, cost.room(now_ms))
            if not self._queue.waits(cost):
                self._unthrottle(cost)

    def resume(self, document: Name) -> None:
        """Resume the commands that have waited for a document's viewers, or for its paused run."""
        self._queue.resume(document)

    def end_backoffs(self) -> None:
        """Retry the commands that wait for a backoff, which a deployment may have ended."""
        self._queue.resume_timed()

    # -- scheduling --------------------------------------------------------------------------------------------------

    def ready(self, applied: LogIndex) -> bool:
        """Return whether `take` has commands for the next entry.

        Commands stay queued while the log holds more than a slice of unapplied work, because they cannot be reordered once
        logged.
        """
        return self._queue.first() is not None and self._has_room(applied)

    def _has_room(self, applied: LogIndex) -> bool:
        while self._ahead and self._ahead[0][0] <= applied:
            del self._ahead[0]
        return sum(work_ms for _, work_ms in self._ahead) <= SLICE_MS

    def take(self, now_ms: float) -> AdmittedBatch:
        """Dequeue the commands for the next entry."""
        taken = AdmittedBatch([], [])
        rooms: dict[HandlerCost, int] = {}
        portions: dict[Account, int] = {}
        due = self._due
        self._due = None
        self._overtook = due is not None
        self._taken_ms = 0.0

        while self._taken_ms < SLICE_MS:
            flow = due if due is not None and due.active else self._queue.first()
            due = None
            if flow is None:
                break
            if isinstance(flow, _Jobs):
                self._take_jobs(flow, rooms, taken.jobs, now_ms)
                continue

            each_ms = flow.each_ms
            each_ms = max(each_ms if each_ms >= CHEAP_MS else CHEAP_SHARE * each_ms, flow.account.floor_ms)
            if self._taken_ms and self._taken_ms + each_ms > SLICE_MS:
                self._due = flow  # otherwise cheap commands could starve it
                break
            if flow.account not in portions:
                portions[flow.account] = self._portion(flow.space, flow.principal)
            if not portions[flow.account]:
                break  # the other flows have used more time, so they must not overtake it
            portions[flow.account] -= self._take_turn(flow, each_ms, portions[flow.account], taken.arrived, now_ms)
        return taken

    def _take_jobs(self, flow: _Jobs, rooms: dict[HandlerCost, int], taken: list[Job], now_ms: float) -> None:
        """Move a flow's jobs to `taken`, as far as they fit into their handler's window. `rooms` has what is left of each."""
        first = flow.jobs[0].command
        cost = self._scheduler.cost_of(handler_of(first.space, first.kind, first.channel, first.principal))
        room = rooms[cost] if cost in rooms else cost.room(now_ms)
        if cost.expected_ms(first.key, first.principal) >= EXPENSIVE_MS:
            count = len(flow.jobs)  # the slow lane limits them instead
        else:
            count = max(0, min(room, len(flow.jobs)))
            rooms[cost] = room - count
        taken.extend([flow.jobs.popleft() for _ in range(count)])
        if flow.jobs:
            self._throttle(flow, cost)
        else:
            self._remove(flow)

    def _take_turn(self, flow: _Commands, each_ms: float, count_max: int, taken: IncomingOperations, now_ms: float) -> int:
        """Move one quantum of a flow's commands to `taken`, and return their number."""
        number, stream, operations = flow.batches.popleft()
        count = min(max(1, int(TURN_MS / each_ms)), count_max)
        if len(operations) > count:
            flow.batches.appendleft((number, stream, operations[count:]))
            operations = operations[:count]

        dequeued = operations
        counted = min(flow.counted, len(operations))
        flow.counted -= counted
        if self._waiting_flows and flow.key is None:
            operations = [each for each in operations if not self._joins_waiting(number, stream, each)]
        if operations:
            taken.append((stream, operations))

        self._taken_ms += each_ms * len(operations)
        if len(operations) > counted:
            self._queue.precharge(flow, now_ms, each_ms * (len(operations) - counted))
        self._count(flow, dequeued, -1)
        return len(operations)

    def _joins_waiting(self, number: int, stream: StreamKey, operation: Operation) -> bool:
        """Move a command behind its principal's earlier commands for the same document, if there are any."""
        flow = self._queue.find(operation.space, (operation.principal, operation.key))
        if isinstance(flow, _Commands):
            flow.batches.append((number, stream, [operation]))
            self._count(flow, [operation], 1)
        return flow is not None

    @property
    def taken_ms_max(self) -> float:
        """The most time that the commands which have just been admitted are expected to take."""
        return self._taken_ms / CHEAP_SHARE

    def record_proposed(self, last: LogIndex) -> None:
        """Record that the commands of the last `take` were appended to the log, up to index `last`."""
        if self._taken_ms:
            self._ahead.append((last, self._taken_ms))
            self._taken_ms = 0.0

    def record_applied(self, now_ms: float, took_ms: float, spaces: Iterable[str]) -> None:
        """Record that an entry with commands for `spaces` took `took_ms` to apply."""
        # Duplicates and commands after a sequence gap do not run, so they yield no cost estimate. Unless the guess decays,
        # thousands of them would be rejected.
        for name in spaces:
            self._guesses[name] = max(LEAST_MS, self._guesses.get(name, UNKNOWN_MS) / 2)
        if took_ms >= SLOW_MS:
            self._alert_until_ms = now_ms + ALERT_MS

        self._crowded_entries += 1
        if not self.commands:
            self._crowded_since_ms = None
            self._guesses.clear()
        elif self._crowded_since_ms is not None and self._crowded_entries < PATIENCE_ENTRIES:
            # Many fast entries fit between two measurements. If the process stalled after them, the overload would appear to
            # have been continuous.
            self._look_ms = now_ms

        work_ms = took_ms + self._resumed_ms
        self._resumed_ms = 0.0
        if self._ended_ms is not None and work_ms >= PACE_LEAST_MS:
            self._wall_ms = PACE_KEPT * self._wall_ms + min(now_ms - self._ended_ms, PACE_MAX * work_ms)
            self._took_ms = PACE_KEPT * self._took_ms + work_ms

        self._queue.resume(NEXT_ENTRY)
        self.wake(now_ms)
        self._ended_ms = now_ms if self.commands and self._queue.first() is not None else None

    def record_resumed(self, took_ms: float) -> None:
        """Record that paused commands have finished, after running for `took_ms`.

        The cost estimates include that time. Unless the pace counts it as work, the predicted waits include it twice.
        """
        self._resumed_ms += took_ms

    # -- load shedding -----------------------------------------------------------------------------------------------

    @property
    def _pace(self) -> float:
        """The elapsed time per millisecond of applied work. The node also does other work, and may wait for its disk."""
        return max(1.0, self._wall_ms / self._took_ms) if self._took_ms else 1.0

    @property
    def _overflows(self) -> bool:
        return self.commands > COMMANDS_MAX or (self._payloads_bytes > PAYLOADS_BYTES_MAX and self.commands > 1)

    def _merge_backlogs(self) -> None:
        """Move all commands behind their principal's waiting commands for the same document, ahead of their turn.

        Shedding ranks flows. A backlog in two flows would look half as long, and lose older commands before newer ones.
        """
        for flows in self._queue.by_space():
            clients = [flow for flow in flows if isinstance(flow, _Commands)]
            waiting = {flow.principal for flow in clients if flow.key is not None}
            for flow in clients:
                if flow.key is None and flow.principal in waiting:
                    self._move_to_waiting(flow)

    def _move_to_waiting(self, flow: _Commands) -> None:
        """Move those commands of a principal's main flow whose documents have a flow of their own."""
        batches = flow.batches
        flow.batches = deque()
        counted = flow.counted
        moved = []
        for number, stream, operations in batches:
            kept = []
            for operation in operations:
                if self._joins_waiting(number, stream, operation):
                    moved.append(operation)
                    if counted > 0:
                        flow.counted -= 1
                else:
                    kept.append(operation)
                counted -= 1
            if kept:
                flow.batches.append((number, stream, kept))
        self._count(flow, moved, -1)

    def refuse(self, now_ms: float) -> list[ShedCommand]:
        """Remove and return the commands that would wait too long.

        Each step drops the command that would be served last: the newest one of the principal with the largest sum of recent
        usage and queued work, in the space with the largest such sum.
        """
        if now_ms < self._look_ms and not self._overflows:
            return NO_ITEMS
        if self._waiting_flows and self._crowded_since_ms is not None and now_ms >= self._look_ms:
            self._merge_backlogs()
        self._look_ms = now_ms + LOOK_MS

        used_at_ms = math.inf if self._overflows else now_ms  # past usage takes no memory, so it does not count in an overflow
        pace = self._pace
        room_ms = 0.0
        spaces = []
        flows_by_space = self._queue.by_space() if self.commands else ()
        for index, flows in enumerate(flows_by_space):
            clients = [flow for flow in flows if isinstance(flow, _Commands) and _is_external(flow.principal)]
            waiting = [(flow.rank(used_at_ms), order, flow) for order, flow in enumerate(clients)]
            heapq.heapify(waiting)
            queued_ms = sum(flow.commands * flow.each_ms for flow in clients)
            used_ms = usage_ms(self._scheduler.shares.space(flows[0].space, now_ms).level_ms, used_at_ms)
            spaces.append((-used_ms - queued_ms, index, waiting))
            room_ms -= queued_ms
        room_ms += WAIT_MS_MAX / pace

        if room_ms >= 0:
            self._crowded_since_ms = None
        elif self._crowded_since_ms is None:
            self._crowded_since_ms = now_ms
            self._crowded_entries = 0
        patient = self._crowded_since_ms is None or now_ms - self._crowded_since_ms < PATIENCE_MS
        patient = patient or self._crowded_entries < PATIENCE_ENTRIES

        heapq.heapify(spaces)
        cut: list[tuple[StreamKey, Operation, float]] = []
        while spaces and (self._overflows or (room_ms < 0 and not patient and self.commands > COMMANDS_KEPT)):
            rank, index, waiting = spaces[0]
            if not waiting:
                heapq.heappop(spaces)
                continue
            _, order, last = waiting[0]
            _, stream, operations = last.batches[-1]
            cut.append((stream, operations.pop(), last.each_ms))
            if not operations:
                last.batches.pop()
            self._count(last, [cut[-1][1]], -1)
            room_ms += last.each_ms
            heapq.heapreplace(spaces, (rank + last.each_ms, index, waiting))
            if last.commands:
                heapq.heapreplace(waiting, (last.rank(used_at_ms), order, last))
            else:
                heapq.heappop(waiting)

        ahead_ms = WAIT_MS_MAX - room_ms * pace
        refused = []
        for stream, operation, each_ms in reversed(cut):  # stagger the retries
            ahead_ms += each_ms * pace
            refused.append(ShedCommand(stream, operation, min(max(RETRY_MS_MIN, int(ahead_ms)), RETRY_MS_MAX)))
        return refused
