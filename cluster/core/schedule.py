"""Knows which replicas have something to do, so that a turn never looks at the others.

Invariant: a replica that can make progress is in `ready` or `to_apply`, or has a timer that is not later than its deadline.
"""

from __future__ import annotations

import heapq
import math
from collections import OrderedDict
from collections.abc import Callable, Mapping
from contextlib import nullcontext

from cluster.core.containment import WorkFor
from cluster.ids import NodeId, ShardId
from cluster.raft.effects import Role
from cluster.shard.messages.ready import ReadyBuilder, StreamKey
from cluster.shard.replica import ShardReplica

_NEVER = float("inf")
_STANDING = (Role.PRE_CANDIDATE, Role.CANDIDATE)
"""Roles that ask for votes."""
STANDING_MAX = 64
"""How many elections of groups without a leader run at a time. After a start, or when a node dies, all groups need one at about
the same time. A node that started all of them at once would get every answer too late, and start again.
"""

TIMERS_PER_TURN = 1024
"""Timers that ring at a time. After a start all groups have one, and looking at so many takes a few milliseconds."""


class Schedule:
    """Lists of this node's replicas.

    ready: have messages, operations or a due timer. to_apply: have committed entries or answers. reading: have reads that wait
        for an acknowledged round of heartbeats. moved: did something since the last housekeeping began, or need the next one.
        untidy: the housekeeping that has begun has not come to them yet.
        watched: had viewers, or could get some, when they were last looked at. standing: are candidates.
    expect: when a shard's time will be the given one, by this node's wall clock. work_for: see `CoreContext`.
    """

    def __init__(
        self,
        expect: Callable[[ShardReplica, float], float] = lambda replica, time_ms: time_ms,
        ring_pause_ms: float = 0.0,
        work_for: WorkFor = lambda replica: nullcontext(),
    ) -> None:
        self._expect = expect
        self._work_for = work_for
        self._ring_pause_ms = ring_pause_ms
        self.ready: dict[ShardId, None] = {}
        self.to_apply: dict[ShardId, None] = {}
        self.reading: dict[ShardId, None] = {}
        self.moved: dict[ShardId, None] = {}
        self.untidy: OrderedDict[ShardId, None] = OrderedDict()
        self.watched: dict[ShardId, None] = {}
        self.standing: set[ShardId] = set()
        self.parts_called = True
        """Whether something happened that may give a part of the node work: see `cluster.core.background_task`."""
        self._watched_by: dict[StreamKey, dict[ShardId, None]] = {}
        """The shards that each client stream has watched here."""
        self._leaderless: OrderedDict[ShardId, None] = OrderedDict()
        """Those whose deadline has come and who wait for room to stand, in that order."""
        self._timers: list[tuple[float, ShardId]] = []
        self._armed: dict[ShardId, float] = {}
        self._due: list[tuple[float, ShardId]] = []
        """When documents of a shard have something to do, by the wall clock, which may be set: so it is compared each turn."""
        self._due_at: dict[ShardId, float] = {}
        self._due_entry: dict[ShardId, float] = {}
        self._rung: dict[ShardId, float] = {}
        """When the shards rang whose pauses may not be over, and the last of all."""
        self._rung_ms = 0.0

    @property
    def busy(self) -> bool:
        if self.ready or self.to_apply or self.untidy:
            return True
        return bool(self._leaderless and self.room_to_stand)

    @property
    def awake(self) -> list[ShardId]:
        """The shards whose replicas here do not sleep: they have a timer, or something to do."""
        return [*self._armed, *self.ready]

    @property
    def room_to_stand(self) -> int:
        """How many more elections may begin now."""
        return max(0, STANDING_MAX - len(self.standing))

    @property
    def deadline_ms(self) -> float:
        """The earliest timer."""
        return self._timers[0][0] if self._timers else _NEVER

    @property
    def due_ms(self) -> float:
        """The earliest time by the wall clock, Unix milliseconds, at which documents have something to do."""
        return self._due[0][0] if self._due else _NEVER

    def look_at(self, replica: ShardReplica) -> None:
        """A replica moved: see what it waits for now."""
        shard = replica.id
        if replica.incomplete:
            self.moved[shard] = None
        deadline_ms = replica.deadline_ms
        self._arm(shard, replica.wakes_ms)
        due_ms = replica.due_ms
        if due_ms < _NEVER:
            due_ms = self._expect(replica, due_ms)
        if due_ms != self._due_at.get(shard, _NEVER):
            self._set_due(shard, due_ms)
        if replica.apply_waits or replica.answers_wait:
            self.to_apply[shard] = None
        if replica.reads_await_confirmation:
            self.reading[shard] = None
        elif self.reading:
            self.reading.pop(shard, None)
        if replica.raft.role in _STANDING and deadline_ms < _NEVER:
            self.standing.add(shard)
        else:
            self.standing.discard(shard)
        if replica.request_tracker.watched:
            self.watched[shard] = None
        elif self.watched:
            self.watched.pop(shard, None)

    def look_at_resting(self, replica: ShardReplica) -> None:
        """The same for one that was at rest before and is so again: it waits for its timer, or to apply entries."""
        raft = replica.raft
        if raft.deadline_ms < self._armed.get(replica.id, _NEVER):
            self._arm(replica.id, raft.deadline_ms)
        if replica.applied < raft.commit_index:
            self.to_apply[replica.id] = None

    def wall_clock_set(self, replicas: Mapping[ShardId, ShardReplica]) -> None:
        """What is due by the wall clock may be due earlier than was expected."""
        for shard in list(self._due_at):
            self.look_at(replicas[shard])

    def watches(self, shard: ShardId, stream: StreamKey) -> None:
        """A client stream wants to watch documents of a shard here."""
        self._watched_by.setdefault(stream, {})[shard] = None

    def close_stream(self, replicas: Mapping[ShardId, ShardReplica], stream: StreamKey) -> None:
        """A client stream ended. Only the shards that it watched are told."""
        for shard in self._watched_by.pop(stream, ()):
            replica = replicas.get(shard)
            if replica is not None:
                with self._work_for(replica):
                    replica.request_tracker.close_stream(stream)
                    self._told_of_leaving(shard, replica)

    def close_node(self, replicas: Mapping[ShardId, ShardReplica], node: NodeId, before: float = math.inf) -> None:
        """What a node's gateway was served ended here, in streams of numbers below `before`; it may come back."""
        for stream in [stream for stream in self._watched_by if stream[0] == node and stream[1] < before]:
            del self._watched_by[stream]
        for shard in self.watched | self.ready:
            replica = replicas[shard]
            with self._work_for(replica):
                replica.request_tracker.close_node(node, before)
                self._told_of_leaving(shard, replica)

    def node_silent(self, replicas: Mapping[ShardId, ShardReplica], node: NodeId, turn: ReadyBuilder) -> None:
        """Nothing is heard of a gateway's node: nobody is left in error about who is there."""
        for shard in self.watched | self.ready:
            with self._work_for(replicas[shard]):
                replicas[shard].request_tracker.node_silent(node, turn)
                self._told_of_leaving(shard, replicas[shard])

    def _told_of_leaving(self, shard: ShardId, replica: ShardReplica) -> None:
        if replica.fanout.unserved:
            self.to_apply[shard] = None
        if replica.request_tracker.has_connection_news:
            self.ready[shard] = None

    def forget(self, shard: ShardId) -> None:
        """This node's replica is gone."""
        for listing in (self.ready, self.to_apply, self.reading, self.moved, self.untidy, self.watched):
            listing.pop(shard, None)
        self._armed.pop(shard, None)
        self._due_at.pop(shard, None)
        self._due_entry.pop(shard, None)
        self._rung.pop(shard, None)
        self._leaderless.pop(shard, None)
        self.standing.discard(shard)

    def _arm(self, shard: ShardId, deadline_ms: float) -> None:
        """A deadline mostly moves back, with every message; its timer stays where it is and is set again when it is due."""
        if deadline_ms < self._armed.get(shard, _NEVER):
            self._armed[shard] = deadline_ms
            heapq.heappush(self._timers, (deadline_ms, shard))

    def _set_due(self, shard: ShardId, due_ms: float) -> None:
        """As with deadlines: an entry that comes too early stays, and is set again when its time has come."""
        if due_ms == _NEVER:
            del self._due_at[shard]
            return
        self._due_at[shard] = due_ms
        if due_ms < self._due_entry.get(shard, _NEVER):
            self._push_due(shard, due_ms)

    def _push_due(self, shard: ShardId, at_ms: float) -> None:
        self._due_entry[shard] = at_ms
        heapq.heappush(self._due, (at_ms, shard))

    def _ring_due(self, wall_ms: float) -> None:
        """Make those ready in which documents have something to do by now."""
        if not self._rung_ms <= wall_ms < self._rung_ms + self._ring_pause_ms:  # all pauses are over, or the clock was set
            self._rung.clear()
        while self._due and self._due[0][0] <= wall_ms:
            at_ms, shard = heapq.heappop(self._due)
            if self._due_entry.get(shard) != at_ms:
                continue
            del self._due_entry[shard]
            due_ms = self._due_at.get(shard, _NEVER)
            if due_ms <= wall_ms and shard in self._rung:
                due_ms = max(due_ms, self._rung[shard] + self._ring_pause_ms)
            if due_ms <= wall_ms:
                self._rung[shard] = self._rung_ms = wall_ms
                self._due_at.pop(shard)
                self.ready[shard] = None
            elif due_ms < _NEVER:
                self._push_due(shard, due_ms)

    def ring(self, replicas: dict[ShardId, ShardReplica], now_ms: float, wall_ms: int) -> None:
        """Make those ready whose deadline has come, the oldest first; to elect a leader, no more than there is room for. To
        Raft a deadline that is met late is a lost message.
        """
        if self._due:
            self._ring_due(wall_ms)
        timers = self._timers
        if timers and timers[0][0] > now_ms and not self._leaderless:
            return
        again: list[ShardId] = []
        for _ in range(TIMERS_PER_TURN):
            if not timers or timers[0][0] > now_ms:
                break
            at_ms, shard = heapq.heappop(timers)
            if self._armed.get(shard) != at_ms:
                continue
            del self._armed[shard]
            replica = replicas[shard]
            deadline_ms = replica.wakes_ms
            if deadline_ms > now_ms:
                self._arm(shard, deadline_ms)
            elif replica.raft.leader is None and replica.raft.role is Role.FOLLOWER:
                self._leaderless[shard] = None
            elif replica.raft.leader is None:
                again.append(shard)
            else:
                self.ready[shard] = None
        if not timers:
            self._armed.clear()  # empty as it is, it keeps the size that it had when all groups had a timer
        while self._leaderless and self.room_to_stand:
            shard, _ = self._leaderless.popitem(last=False)
            deadline_ms = replicas[shard].deadline_ms
            if deadline_ms <= now_ms:
                self.ready[shard] = None
                self.standing.add(shard)
                replicas[shard].resting = False  # it may not stand after all, and only `look_at` gives its room back
            else:
                self._arm(shard, deadline_ms)
        # Candidates without a majority stand again after the others. Quiescent groups wake before the next call and get room.
        for shard in again:
            self.standing.discard(shard)
            self._leaderless[shard] = None
            self.parts_called = True  # a part wakes them

    def take_ready(self) -> dict[ShardId, None]:
        ready, self.ready = self.ready, {}
        return ready

    def put_back(self, listing: dict[ShardId, None], shards: list[ShardId]) -> None:
        """There was no time for these: they are the first in the next turn."""
        later = list(listing)
        listing.clear()
        listing.update(dict.fromkeys(shards))
        listing.update(dict.fromkeys(later))

    def take_to_apply(self) -> dict[ShardId, None]:
        waiting, self.to_apply = self.to_apply, {}
        return waiting

    def begin_housekeeping(self) -> None:
        """Whatever has moved until now is untidy."""
        self.untidy.update(self.moved)
        self.moved.clear()
