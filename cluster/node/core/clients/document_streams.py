"""Internal client streams through which leader tasks watch other documents and send messages to them.

Each leader task that needs one gets a client stream on this node. Its operations are routed, and its watches resumed, like
those of any client, so they survive leader changes, moves and splits.

Invariant: a stream belongs to one `LeaderTask` instance, and is closed as soon as the replica replaces or drops that task.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, Protocol

from cluster.foundation.empty import NO_ENTRIES
from cluster.foundation.session.operations import Delta, Operation, Reply
from cluster.ids import ShardId
from cluster.node.core.clients.streams import Streams
from cluster.node.core.context import CoreContext
from cluster.shard.accounting.traces import Traces
from cluster.shard.model.message_chains import MessageChains
from cluster.shard.proposals.leader_task import LeaderTask
from cluster.shard.proposals.links import FOLLOWS_MAX
from cluster.shard.replica import ShardReplica


class _Stream(NamedTuple):
    """A client stream through which documents reach other documents, with the shard leader's task that owns the stream."""

    number: int
    leader_task: LeaderTask


class Partition(Protocol):
    """A test hook that simulates a network partition between documents. See `cluster.simulate.partition`."""

    def leaving(self, stream: int, operations: list[Operation]) -> tuple[list[Operation], list[Operation]]:
        """Split outgoing operations into those to send now and those to hold back."""
        ...

    def arriving(self, stream: int, events: list[Reply | Delta]) -> list[Reply | Delta]:
        """Return the incoming events to deliver now, and hold back the rest."""
        ...


class DocumentStreams:
    """Manages the internal client streams through which local shard leaders communicate with other documents.

    close: closes a stream.
    partition: a simulated partition, set only in tests.
    """

    def __init__(
        self, context: CoreContext, traces: Traces, chains: MessageChains, streams: Streams, close: Callable[[int], None]
    ) -> None:
        self._node = context.node
        self._traces = traces
        self._chains = chains
        self._replicas = context.replicas
        self._schedule = context.schedule
        self._work_for = context.work_for
        self._streams = streams
        self._close = close
        self._open: dict[ShardId, dict[type[LeaderTask], _Stream]] = {}
        self._owners: dict[int, tuple[ShardId, type[LeaderTask]]] = {}
        """The shard and the type of leader task for each stream number."""
        self.partition: Partition | None = None

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """Submit the pending operations of a replica's leader tasks. Called after each event that the replica handles."""
        leader_tasks = replica.leader_tasks
        if self._open and replica.id in self._open:
            for kind, stream in list(self._open[replica.id].items()):
                if leader_tasks.find(kind) is not stream.leader_task:
                    self._end(replica.id, kind)
        for leader_task in leader_tasks.running:
            if leader_task.operations or leader_task.grants:
                self._carry_out(replica.id, leader_task, now_ms)

    def _carry_out(self, shard: ShardId, leader_task: LeaderTask, now_ms: float) -> None:
        stream = self._open.get(shard, NO_ENTRIES).get(type(leader_task))
        if stream is None:
            stream = self._open.setdefault(shard, {})[type(leader_task)] = _Stream(
                self._streams.open(self.deliver, FOLLOWS_MAX), leader_task
            )
            self._owners[stream.number] = (shard, type(leader_task))

        operations = leader_task.operations
        leader_task.operations = []
        if self.partition is not None:
            operations, leader_task.operations = self.partition.leaving(stream.number, operations)
        grants = leader_task.grants
        leader_task.grants = []
        for watch, credit_bytes in grants:
            self._streams.grant(stream.number, watch, credit_bytes)

        if self._traces.causes:
            self._traces.sending((self._node, stream.number), operations)
        self._chains.sending(operations)
        self._streams.submit(stream.number, operations, now_ms)

    def forget(self, shard: ShardId) -> None:
        """Close the streams of a local replica that was stopped."""
        for kind in list(self._open.get(shard, ())):
            self._end(shard, kind)

    def deliver(self, number: int, events: list[Reply | Delta], now_ms: float) -> None:
        """Deliver a stream's replies and deltas to its leader task."""
        owner = self._owners.get(number)
        if owner is None:
            return
        (shard, kind) = owner
        replica = self._replicas.get(owner[0])
        leader_task = None if replica is None else replica.leader_tasks.find(kind)
        if replica is None or leader_task is None or leader_task is not self._open[shard][kind].leader_task:
            self._end(shard, kind)
            return

        if self.partition is not None:
            events = self.partition.arriving(number, events)
        with self._work_for(replica):
            leader_task.on_responses(events, now_ms)
        self._schedule.ready[shard] = None

    def _end(self, shard: ShardId, kind: type[LeaderTask]) -> None:
        number = self._open[shard].pop(kind).number
        if not self._open[shard]:
            del self._open[shard]
        del self._owners[number]
        self._close(number)
