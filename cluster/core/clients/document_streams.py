"""The streams over which the duties of leaders reach other documents: to follow them, and to send them something.

Each duty that needs one has a client stream of this node. So the others are found, and watches are served and resumed, like
those of any client: after a change of leaders, a move or a split, at this node or another one.

Invariant: a stream belongs to one `LeaderTask`. It is closed as soon as the replica has another one, or none.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, Protocol

from cluster.core.clients.streams import Streams
from cluster.core.context import CoreContext
from cluster.empty import NO_ENTRIES
from cluster.ids import ShardId
from cluster.session.operations import Delta, Operation, Reply
from cluster.shard.model.traces import Traces
from cluster.shard.proposals.leader_task import LeaderTask
from cluster.shard.proposals.links import FOLLOWS_MAX
from cluster.shard.replica import ShardReplica


class _Stream(NamedTuple):
    number: int
    leader_task: LeaderTask


class Partition(Protocol):
    """Keeps documents apart: `cluster.simulate.partition`."""

    def leaving(self, stream: int, operations: list[Operation]) -> tuple[list[Operation], list[Operation]]:
        """What may leave now, and what waits."""
        ...

    def arriving(self, stream: int, events: list[Reply | Delta]) -> list[Reply | Delta]:
        """What may arrive now. The rest is kept."""
        ...


class DocumentStreams:
    """close: closes a stream. parting: only in tests."""

    def __init__(self, context: CoreContext, traces: Traces, streams: Streams, close: Callable[[int], None]) -> None:
        self._node = context.node
        self._traces = traces
        self._replicas = context.replicas
        self._schedule = context.schedule
        self._work_for = context.work_for
        self._streams = streams
        self._close = close
        self._open: dict[ShardId, dict[type[LeaderTask], _Stream]] = {}
        self._places: dict[int, tuple[ShardId, type[LeaderTask]]] = {}
        """By the number of the stream."""
        self.partition: Partition | None = None

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """Carry out what a replica's duties want. Called after each event that the replica handled."""
        leader_tasks = replica.request_tracker.leader_tasks
        if self._open and replica.id in self._open:
            for kind, stream in list(self._open[replica.id].items()):
                if leader_tasks is None or leader_tasks.find(kind) is not stream.leader_task:
                    self._end(replica.id, kind)
        for leader_task in leader_tasks or ():
            if leader_task.operations or leader_task.grants:
                self._carry_out(replica.id, leader_task, now_ms)

    def _carry_out(self, shard: ShardId, leader_task: LeaderTask, now_ms: float) -> None:
        stream = self._open.get(shard, NO_ENTRIES).get(type(leader_task))
        if stream is None:
            stream = self._open.setdefault(shard, {})[type(leader_task)] = _Stream(
                self._streams.open(self.arrived, FOLLOWS_MAX), leader_task
            )
            self._places[stream.number] = (shard, type(leader_task))
        operations, leader_task.operations = leader_task.operations, []
        if self.partition is not None:
            operations, leader_task.operations = self.partition.leaving(stream.number, operations)
        grants, leader_task.grants = leader_task.grants, []
        for watch, credit_bytes in grants:
            self._streams.grant(stream.number, watch, credit_bytes)
        if self._traces.causes:
            self._traces.sending((self._node, stream.number), operations)
        self._streams.submit(stream.number, operations, now_ms)

    def forget(self, shard: ShardId) -> None:
        """This node's replica of the shard was stopped."""
        for kind in list(self._open.get(shard, ())):
            self._end(shard, kind)

    def arrived(self, number: int, events: list[Reply | Delta], now_ms: float) -> None:
        """Pass on what came for documents."""
        place = self._places.get(number)
        if place is None:
            return
        (shard, kind), replica = place, self._replicas.get(place[0])
        leader_tasks = None if replica is None else replica.request_tracker.leader_tasks
        leader_task = None if leader_tasks is None else leader_tasks.find(kind)
        if replica is None or leader_task is None or leader_task is not self._open[shard][kind].leader_task:
            self._end(shard, kind)
            return
        if self.partition is not None:
            events = self.partition.arriving(number, events)
        with self._work_for(replica):
            leader_task.arrived(events, now_ms)
        self._schedule.ready[shard] = None

    def _end(self, shard: ShardId, kind: type[LeaderTask]) -> None:
        number = self._open[shard].pop(kind).number
        if not self._open[shard]:
            del self._open[shard]
        del self._places[number]
        self._close(number)
