"""Receives the client operations of one replica, and passes each to the part that handles it.

Commands queue here until the next entry may be proposed, and then go to the `Proposer` as a batch. Reads and watches go to the
`ReadServer`, and the requests of workers to `Asks`, which is one of the `LeaderTasks`. An operation that has waited in one of
these parts may return to the queue.

Invariant: every operation receives exactly one response. An operation that is rejected here was never logged.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TYPE_CHECKING

from cluster.foundation.empty import NO_ENTRIES, NO_ITEMS
from cluster.foundation.session.operations import COMMAND_KINDS, Kind, Operation, are_commands
from cluster.ids import LogIndex, NodeId, Term
from cluster.shard.messages.ready import NOBODY, ReadyBuilder, StreamKey
from cluster.shard.model.metadata_cache import space_deleted
from cluster.shard.proposals.asks import Asks
from cluster.shard.proposals.connections import Connections
from cluster.shard.refusals import not_leader, redirect, refuse, refuse_all, silent_gateway
from cluster.shard.waiting.watches import Waiting

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica


class RequestTracker:
    """The queue of a replica's new operations. It drives the parts that handle them, and empties those when leadership ends.

    led_term: the term in which this replica leads, set once it has applied an entry of that term. Commands are rejected while
    it is None.
    """

    __slots__ = ("_arrived", "_ended", "_in_hand", "_only_commands", "_replica", "led_term")

    def __init__(self, replica: ShardReplica) -> None:
        self._replica = replica
        self._arrived: list[tuple[StreamKey, list[Operation]]] = NO_ITEMS
        self._only_commands = True
        """Whether `_arrived` is known to hold nothing else. Waiting commands then need no scan in each turn."""
        self._ended: dict[StreamKey, None] = NO_ENTRIES
        """Closed streams that may still have operations in `_arrived`. Their watches are not opened."""
        self._in_hand: list[Waiting] = NO_ITEMS
        """The operations that were being processed, and so were in no queue, when an unexpected exception was raised."""
        self.led_term: Term | None = None

    # -- status for the node core --------------------------------------------------------------------------------------

    @property
    def at_rest(self) -> bool:
        """Whether no operation or viewer is waiting, so that nothing happens until input, apply or an alarm.

        This is the fast path: it holds for most replicas after most events, and the node core then skips the checks below.
        """
        reads = self._replica.read_server
        fanout = self._replica.fanout
        idle = not (self._arrived or reads.waiting or reads.creations)
        return idle and fanout.at_rest and fanout.reads.at_rest and self._proposes_nothing

    @property
    def _proposes_nothing(self) -> bool:
        """Whether this leader has nothing to propose other than incoming commands and alarms."""
        replica = self._replica
        admission = replica.proposer.proposals.admission
        return replica.leader_tasks.at_rest and (admission is None or admission.at_rest) and not replica.cache.touched

    @property
    def deadline_ms(self) -> float:
        """When `take` next has work even without input, on this node's clock."""
        return min(self._replica.proposer.deadline_ms, self._replica.leader_tasks.step_ms)

    @property
    def watched(self) -> bool:
        """Whether there are open or pending watches, or live queries that are waiting for a change."""
        if self._arrived:
            return True  # a watch whose document was just loaded from the archive may be queued behind entries in flight
        return self._replica.read_server.watched or self._replica.leader_tasks.awaited

    @property
    def needs_step(self) -> bool:
        """Whether queued commands, a leader task, or queued reads can proceed now."""
        replica = self._replica
        proposes = bool(self._arrived or replica.proposer.urgent) and not replica.proposer.must_wait
        return replica.leader_tasks.step_ms == -math.inf or proposes or replica.read_server.must_ask

    @property
    def has_connection_news(self) -> bool:
        """Whether documents must be notified of connection changes now."""
        connections = self._replica.leader_tasks.find(Connections)
        return connections is not None and connections.urgent and self._replica.proposer.may_propose

    # -- the queue -----------------------------------------------------------------------------------------------------

    def submit(self, stream: StreamKey, operations: list[Operation]) -> None:
        """Queue operations for the next `take`."""
        if not self._arrived:
            self._arrived = []
        self._arrived.append((stream, operations))
        if not operations or not are_commands(operations):
            self._only_commands = False

    def put_back(self, commands: list[tuple[StreamKey, list[Operation]]]) -> None:
        """Requeue commands that cannot be proposed yet, ahead of the operations that have arrived since."""
        self._arrived = commands + self._arrived

    def retry(self, waited: list[Waiting]) -> None:
        """Requeue operations whose wait is over, ahead of those that have arrived since."""
        retries = [(stream, [operation]) for stream, operation in waited]
        if not retries:
            return

        admission = self._replica.proposer.proposals.admission
        if admission is not None:
            commands = [request for request in retries if request[1][0].kind in COMMAND_KINDS]
            admission.put_back(commands, self._replica.services.scheduler.shares.clock())
            retries = [request for request in retries if request[1][0].kind not in COMMAND_KINDS]
        if retries:
            self._arrived = [*retries, *self._arrived]
            self._only_commands = False

    def take(self, now_ms: float, wall_ms: int, turn: ReadyBuilder) -> None:
        """Process new operations and due timers: propose commands if possible, and queue reads."""
        proposer = self._replica.proposer
        tasks = self._replica.leader_tasks
        time_ms = proposer.clock.read(now_ms, wall_ms)
        something_due = False
        if not self._proposes_nothing:
            tasks.step(now_ms, time_ms, turn)
            if proposer.proposals.admission is not None:
                proposer.proposals.admission.wake(now_ms)
            something_due = proposer.due_ms <= time_ms or self.deadline_ms <= now_ms or proposer.urgent
        elif tasks.alarms is not None and tasks.alarms.may_be_due(time_ms):
            something_due = proposer.due_ms <= time_ms
        if not self._arrived and not something_due:
            return

        arrived = self._arrived
        self._arrived = NO_ITEMS
        if self._ended:
            arrived = _without_watches(arrived, self._ended.__contains__)
            self._ended = NO_ENTRIES
        try:
            self._take(arrived, something_due, now_ms, wall_ms, time_ms, turn)
        except Exception:
            self.note_in_hand(arrived)
            raise

    def _take(
        self,
        arrived: list[tuple[StreamKey, list[Operation]]],
        something_due: bool,
        now_ms: float,
        wall_ms: int,
        time_ms: int,
        turn: ReadyBuilder,
    ) -> None:
        commands = arrived
        if not self._only_commands:
            commands = self._take_others(arrived, now_ms, time_ms, turn)

        replica = self._replica
        if not commands and not something_due and not (replica.cache.touched and replica.proposer.may_propose):
            return
        if replica.proposer.must_wait:
            self.put_back(commands)  # they are proposed later, as one batch
        else:
            replica.proposer.propose(commands, now_ms, wall_ms, turn)
            if replica.read_server.creations is not None and NOBODY in turn.replies:
                replica.read_server.serve_created(turn.replies.pop(NOBODY), turn)

    def _take_others(
        self, arrived: list[tuple[StreamKey, list[Operation]]], now_ms: float, time_ms: int, turn: ReadyBuilder
    ) -> list[tuple[StreamKey, list[Operation]]]:
        """Handle the operations that are not commands, and return the commands."""
        self._only_commands = True
        self._replica.reader.time_ms = time_ms
        commands: list[tuple[StreamKey, list[Operation]]] = []
        orders = sum(operation.kind == Kind.WORK for _, operations in arrived for operation in operations)

        for stream, operations in arrived:
            wanted = [operation for operation in operations if operation.kind in COMMAND_KINDS]
            if wanted:
                commands.append((stream, wanted))
            if len(wanted) == len(operations):
                continue
            for operation in operations:
                if operation.kind == Kind.WORK:
                    self._take_work(stream, operation, turn, time_ms, orders)
                elif operation.kind not in COMMAND_KINDS:
                    if operation.kind == Kind.UPLOAD:
                        operation.arrived_ms = time_ms
                    self._replica.read_server.take(stream, operation, turn, now_ms)
        return commands

    def _take_work(self, stream: StreamKey, operation: Operation, turn: ReadyBuilder, time_ms: int, orders: int) -> None:
        replica = self._replica
        if operation.space in replica.services.metadata.deleted:
            refuse(stream, operation, space_deleted(operation.space), turn)
        elif operation.key and not replica.cache.owns(operation.space, operation.key):
            refuse(stream, operation, replica.cache.moved_away("the document"), turn)
        elif (refusal := replica.proposer.refusal()) is None:
            replica.leader_tasks.get(Asks).run(stream, operation, time_ms, turn, replica.cache.begin_slice(orders))
        else:
            refuse(stream, operation, refusal, turn)
            if replica.serves:
                asks = replica.leader_tasks.find(Asks)
                if asks is not None:
                    asks.run_releases(stream, operation, time_ms, turn)

    def end_backoffs(self) -> bool:
        """Retry the commands and views that are backing off, after a deployment. Return whether any may be waiting."""
        if (admission := self._replica.proposer.proposals.admission) is not None:
            admission.end_backoffs()
        return self._replica.fanout.reads.end_backoffs() or self._replica.proposer.has_turn

    # -- closed streams ------------------------------------------------------------------------------------------------

    def close_stream(self, stream: StreamKey, *, lost: bool = False) -> None:
        """End the open and pending watches of a closed client stream. `lost` means that the stream may reconnect."""
        self._replica.read_server.close_stream(stream, lost=lost)
        if (asks := self._replica.leader_tasks.find(Asks)) is not None:
            asks.close_stream(stream)
        if self._arrived and not lost:
            if not self._ended:
                self._ended = {}
            self._ended[stream] = None

    def close_node(self, node: NodeId, before: float) -> None:
        """Close the streams of a node's gateway that are numbered below `before`. They may reconnect."""
        replica = self._replica
        replica.read_server.queue_due_questions()
        asking = replica.reader.totals.standing if replica.reader.totals is not None else NO_ITEMS
        for stream in dict.fromkeys((*replica.fanout.streams, *replica.read_server.reader.waiting.watches.streams, *asking)):
            if stream[0] == node and stream[1] < before:
                self.close_stream(stream, lost=True)
        if self._arrived:
            self._arrived = _without_watches(self._arrived, lambda stream: stream[0] == node and stream[1] < before)

    def node_silent(self, node: NodeId, turn: ReadyBuilder) -> None:
        """Reject the pending watches of an unresponsive gateway, which would otherwise become viewers after it is gone."""
        self._replica.read_server.node_silent(node, turn)
        for index, (stream, queued) in enumerate(self._arrived):
            if stream[0] == node:
                refuse_all([(stream, [each for each in queued if each.kind == Kind.WATCH])], silent_gateway(), turn)
                self._arrived[index] = (stream, [each for each in queued if each.kind != Kind.WATCH])

    # -- leadership ----------------------------------------------------------------------------------------------------

    def lead(self, term: Term) -> None:
        """Start serving as the leader, after this replica has applied an entry of its term."""
        self.led_term = term
        self._replica.read_server.reader.term = term
        self._replica.proposer.lead()
        self._replica.leader_tasks.lead()

    def stop_leading(self, turn: ReadyBuilder) -> None:
        """Fail all waiting operations, and reject commands until the next call to `lead`."""
        self.led_term = None
        self._replica.read_server.reader.term = 0
        self.answer_all(turn)

    def split_applied(self, index: LogIndex, turn: ReadyBuilder, *, moved: bool) -> None:
        """Finish the proposal of a split after its entry has been applied.

        moved: whether this replica is the leader and documents have moved to the child shard. All waiting operations must then
        be retried, except queued commands for documents that remain in this shard.
        """
        proposed = self._replica.proposer.proposals.at(index)
        if proposed is not None:
            self._replica.proposer.proposals.remove_applied(proposed)
        if not moved:
            return

        cache = self._replica.cache
        term = self.led_term
        arrived = [*self._replica.proposer.take_waiting().arrived, *self._arrived]
        self._arrived = NO_ITEMS
        self.answer_all(turn)
        for stream, operations in arrived:
            owned = [each for each in operations if not each.key or cache.owns(each.space, each.key)]
            if owned:
                self.submit(stream, owned)
            gone = [each for each in operations if each.key and not cache.owns(each.space, each.key)]
            refuse_all([(stream, gone)], cache.moved_away("the document"), turn)

        if term is not None:
            self.lead(term)

    def answer_all(self, turn: ReadyBuilder) -> None:
        """Fail all waiting operations, because this replica can no longer learn their outcomes."""
        replica = self._replica
        error = not_leader(replica)
        leader = replica.leader_node or ""
        replica.proposer.fail_in_flight(turn)
        waited = replica.leader_tasks.end(error, leader, turn, still_leads=self.led_term is not None)
        arrived = [*replica.proposer.take_waiting().arrived, *self._arrived]
        self._arrived = NO_ITEMS
        never_taken = [
            (asker, [operation for operation in operations if operation.kind != Kind.UNWATCH]) for asker, operations in arrived
        ]
        refuse_all(never_taken, error, turn)
        redirect([*replica.read_server.take_all(), *waited], leader, turn)
        replica.reader.drop_totals()
        if len(replica.fanout) or replica.fanout.deferred:
            replica.fanout.end_all(error, turn)

    def note_in_hand(self, arrived: list[tuple[StreamKey, list[Operation]]]) -> None:
        """Record operations that an unexpected exception has interrupted, so that `abandon` fails them."""
        self._in_hand = [*self._in_hand, *[(stream, operation) for stream, operations in arrived for operation in operations]]

    def abandon(self, turn: ReadyBuilder) -> None:
        """Fail all waiting operations after an unexpected exception, including those that the exception interrupted."""
        self.stop_leading(turn)
        self._replica.fanout.reads.clear()
        answered = {(stream, reply.id) for stream, replies in turn.replies.items() for reply in replies}
        for stream, operation in self._in_hand:
            if operation.kind != Kind.UNWATCH and (stream, operation.id) not in answered:
                answered.add((stream, operation.id))
                refuse(stream, operation, not_leader(self._replica), turn)
        self._in_hand = NO_ITEMS


def _without_watches(
    arrived: list[tuple[StreamKey, list[Operation]]], is_closed: Callable[[StreamKey], bool]
) -> list[tuple[StreamKey, list[Operation]]]:
    """Return the queue without the watches of closed streams."""
    kept = []
    for stream, operations in arrived:
        if is_closed(stream):
            kept.append((stream, [operation for operation in operations if not operation.stays]))
        else:
            kept.append((stream, operations))
    return kept
