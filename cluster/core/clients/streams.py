"""The client streams that end at this node: routes their operations, keeps their watches, and answers when a peer is lost.

An operation goes to its shard's leader, here or one hop away. Reads that any replica may answer are answered here if this node
has a replica. An operation that went to a peer is remembered until it is answered. If the peer or its leadership is lost, the
client is told that the outcome is unknown, and the session protocol makes a repeat safe.

Watches survive: a watch is opened again at the next leader, from the last position that passed through here, and the client
sees its deltas continue.

Invariant: every operation is answered exactly once. A watch that is not open yet shares the answer of its UNWATCH. The deltas
of a watch leave in order, and each starts where the last one ended.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from copy import copy
from dataclasses import dataclass, field
from typing import Protocol

from cluster.core.clients.inflight import NO_SHARD, REMOTE_OPERATION_TIMEOUT_MS, InflightOperations
from cluster.core.clients.listings import Listing, check_may_list, listing_of, next_page
from cluster.core.clients.presence import PresenceForwarder
from cluster.core.clients.routes import Routes, first_stream
from cluster.core.clients.watch_failover import WatchFailover
from cluster.core.clients.watch_groups import WatchMultiplexer
from cluster.core.clients.watches import ArgumentsChange, Watch, unserved
from cluster.core.context import CoreContext
from cluster.errors import (
    Applied,
    ClusterError,
    CodeMissing,
    InvalidArguments,
    InvalidRequest,
    NotLeader,
    Overloaded,
    StaleRoute,
    StorageDamaged,
    TooLarge,
    Unavailable,
)
from cluster.ids import SYSTEM_SHARD, NodeId, Position, ShardId
from cluster.session.failures import failure_of
from cluster.session.operations import COMMAND_KINDS, TAKES_CROWDS, Consistency, Delta, Failure, Kind, Operation, Reply
from cluster.shard.messages.ready import crowds_of
from cluster.shard.reads.fanout import CREDIT_DEFAULT_BYTES
from cluster.shard.refusals import failure_for_clients

WATCHES_PER_STREAM_MAX = 10_000
WATCHES_SERVED_AT_ONCE = 256
"""Watches in crowds that are passed something in one turn."""
DELTAS_PASSED_AT_ONCE = 4_096
"""Deltas that these are passed together, about. One that waited for long may lack hundreds of deltas."""
_OF_WATCHES = frozenset((Kind.WATCH, Kind.UNWATCH, Kind.ARGUMENTS, Kind.PRESENT))
_RETRY_REASONS = frozenset((NotLeader.reason, StaleRoute.reason, Unavailable.reason, Overloaded.reason, CodeMissing.reason))
_STREAM_FAILED = failure_of(Unavailable("an error in Moot has failed this stream", applied=Applied.UNKNOWN, retry_after_ms=100))


Event = Reply | Delta
Owner = Callable[[int, list[Event], float], None]
"""A part of this node that is a client itself. It takes the number of its stream, what came for it, and the time."""


@dataclass(slots=True)
class LocalStream:
    """One client stream. `out_*` is what the current turn delivers to it. owner: the part of this node that it belongs to.

    ended: watches that are over, each with its shard. The replica here may still answer them, until its next step.
    """

    owner: Owner | None = None
    watches_max: int = WATCHES_PER_STREAM_MAX
    watches: dict[int, Watch] = field(default_factory=dict)
    lists: dict[int, Listing] = field(default_factory=dict)
    arguments: dict[int, ArgumentsChange] = field(default_factory=dict)
    ended: dict[int, ShardId] = field(default_factory=dict)
    out_deltas: list[Delta] = field(default_factory=list)
    out_replies: list[Reply] = field(default_factory=list)
    nodes: set[NodeId] = field(default_factory=set)


class LiveWatches(Protocol):
    """Serves watches of aggregates, which have no leader: `cluster.core.clients.live_queries`."""

    def owns(self, number: int, watch: int) -> bool:
        """Whether a stream has such a watch with this id."""
        ...

    def submit(self, number: int, operation: Operation) -> None:
        """Take an operation that opens such a watch, or concerns one."""
        ...

    def grant(self, number: int, watch: int, credit_bytes: int) -> None:
        """Let more deltas flow to one."""
        ...

    def fail(self, number: int, failure: Failure) -> None:
        """End the watches of a stream, and tell its client why."""
        ...

    def leave(self, number: int) -> None:
        """A stream is closed, and its watches end."""
        ...


class Streams:
    """All client streams of this node. Their numbers are not reused after a restart: a leader may still send answers for
    streams of the earlier process.
    """

    def __init__(self, context: CoreContext, routes: Routes) -> None:
        self._replicas = context.replicas
        self._metadata = context.metadata
        self._programs = context.programs
        self._router = context.router
        self._liveness = context.liveness
        self._containment = context.containment
        self._routes = routes
        self._streams: dict[int, LocalStream] = {}
        self._next = first_stream(context.liveness.generation) + 1
        self._inflight = InflightOperations()
        self._new_leaders: dict[ShardId, NodeId] = {}
        """Leaders that changed since the last deliveries. After a failure that is thousands of shards in one turn."""
        self._by_shard: dict[ShardId, dict[tuple[int, int], Watch]] = {}
        self._presence = PresenceForwarder(routes.forward)
        self._schedule = context.schedule
        self._failover = WatchFailover(context.schedule)
        self._crowds = WatchMultiplexer()
        self._ticked_ms = 0.0
        self._touched: set[int] = set()
        self._answered_here: dict[int, Callable[[int, Operation], None]] = {}
        """Kinds of operations that a part of this node takes, because no single leader can answer them."""
        self.clients = 0
        """Open streams that belong to no part of this node."""
        self.live: LiveWatches
        """Sets itself here."""

    # -- the gateway's side ------------------------------------------------------------------------------------------

    def open(self, owner: Owner | None = None, watches_max: int = WATCHES_PER_STREAM_MAX) -> int:
        number = self._next
        self._next += 1
        self._streams[number] = LocalStream(owner, watches_max)
        self.clients += owner is None
        return number

    def watches_held(self) -> Counter[str]:
        """The watches of clients, by principal. All of a stream count for whoever has its first one."""
        held: Counter[str] = Counter()
        for stream in self._streams.values():
            if stream.watches and stream.owner is None:
                held[next(iter(stream.watches.values())).operation.principal] += len(stream.watches)
        return held

    def answer_here(self, kind: Kind, take: Callable[[int, Operation], None]) -> None:
        """Give all operations of a kind to `take`, with the streams on which they came."""
        self._answered_here[kind.value] = take

    def close(self, number: int) -> set[NodeId]:
        """Forget a stream; returns the nodes that may hold watches of it."""
        stream = self._streams.pop(number, None)
        if stream is None:
            return set()
        self.clients -= stream.owner is None
        for watch in list(stream.watches):
            self._drop_watch(number, stream, watch)
        if stream.owner is None:
            self.live.leave(number)
        return stream.nodes

    def submit(self, number: int, operations: list[Operation], now_ms: float) -> None:
        """Route a batch: one group a shard, in order."""
        stream = self._streams.get(number)
        if stream is None:
            return
        if stream.ended:
            for operation in operations:
                if operation.kind != Kind.UNWATCH:
                    stream.ended.pop(operation.id, None)  # the id is used anew
        groups: dict[ShardId, list[Operation]] = {}
        opening: dict[int, list[Operation]] = {}  # by watch: what opens it in this batch, and changes its arguments
        withdrawn: set[int] = set()  # identities of operations whose watches end in the batch that opens them
        space, key = "", ""
        group: list[Operation] | None = None  # where the last command went: mostly the next one is for the same document
        for operation in operations:
            kind = operation.kind
            if group is not None and operation.key == key and operation.space == space and kind in COMMAND_KINDS:
                group.append(operation)
            elif kind in _OF_WATCHES and self._is_live(number, operation):
                self._schedule.parts_called = True
                self.live.submit(number, operation)
            elif kind == Kind.LIST:
                self._submit_list(number, stream, operation, groups)
            elif kind == Kind.UNWATCH:
                unsent = opening.pop(operation.id, [])
                self._unwatch(number, stream, operation, unsent)
                withdrawn.update(map(id, unsent))
            elif kind == Kind.ARGUMENTS:
                self._change_arguments(number, stream, operation, groups, opening)
            elif kind in self._answered_here:
                self._schedule.parts_called = True
                self._answered_here[kind](number, operation)
            elif kind == Kind.PRESENT:
                self._schedule.parts_called = True
                stream.out_replies += self._presence.route(number, stream.watches, operation, groups, now_ms)
                self._touched.add(number)
            else:
                shard = self._router.shard_of(operation.space, operation.key)
                if kind == Kind.WATCH:
                    if not self._register_watch(number, stream, operation, shard, now_ms):
                        continue
                    opening.setdefault(operation.id, []).append(operation)
                if kind == Kind.READ and operation.consistency != Consistency.LINEARIZABLE and self._reads(shard, operation):
                    self._routes.forward(self._router.node, shard, number, [operation])
                    continue
                group = groups.get(shard)
                if group is None:
                    groups[shard] = [operation]
                else:
                    group.append(operation)
                space, key, group = operation.space, operation.key, groups[shard]
        for shard, gathered in groups.items():
            if withdrawn:
                gathered = [operation for operation in gathered if id(operation) not in withdrawn]
            self._send(number, shard, gathered, now_ms)

    def _is_live(self, number: int, operation: Operation) -> bool:
        """Whether this concerns a watch of an aggregate."""
        if operation.kind == Kind.WATCH:
            return not operation.key
        return self.live.owns(number, operation.id if operation.kind == Kind.UNWATCH else operation.watch)

    def _reads(self, shard: ShardId, operation: Operation) -> bool:
        """Whether this node can answer a read. Only leaders bring shelved documents back, and know of a position whether its
        document is missing or still on its way.
        """
        replica = self._replicas.get(shard)
        try:
            if replica is None or not replica.is_member or replica.health.failed:
                return False
            if operation.consistency == Consistency.AT_LEAST:
                position = Position(operation.epoch, operation.index)  # entries reach followers a little later
                return replica.cache.has_living(operation.space, operation.key, position)
            return not replica.cache.is_shelved(operation.space, operation.key)
        except StorageDamaged:
            return True  # the read finds that out

    def submit_to(self, number: int, shard: ShardId, operation: Operation, now_ms: float) -> None:
        """Send an operation to a shard's leader whatever it is about."""
        if number in self._streams:
            self._send(number, shard, [operation], now_ms)

    def withdraw(self, number: int, operation: int) -> None:
        """Nobody waits for the answer to this operation any more."""
        for node in self._streams[number].nodes:
            self._inflight.take(node, number, operation)

    def submit_to_node(self, number: int, node: NodeId, operation: Operation, now_ms: float) -> None:
        """Send a call of an operator to another node, or answer that there is no connection to it."""
        stream = self._streams.get(number)
        if stream is None:
            return
        if self._routes.reaches(node):
            self._inflight.sent(node, number, NO_SHARD, [operation], now_ms)
            self._routes.forward(node, SYSTEM_SHARD, number, [operation])
            return
        error = Unavailable(f"{self._router.node} has no connection to {node}")
        self.reply(number, Reply(operation.id, failure=failure_of(error)))

    def reply(self, number: int, reply: Reply) -> None:
        """Answer an operation that never left this node."""
        stream = self._streams.get(number)
        if stream is not None:
            stream.out_replies.append(reply)
            self._touched.add(number)

    def tell(self, number: int, delta: Delta) -> None:
        """Pass on a change that this node has found out."""
        stream = self._streams.get(number)
        if stream is not None:
            stream.out_deltas.append(delta)
            self._touched.add(number)

    def grant(self, number: int, watch: int, credit_bytes: int) -> None:
        stream = self._streams.get(number)
        if self.live.owns(number, watch):
            self._schedule.parts_called = True
            self.live.grant(number, watch, credit_bytes)
            return
        known = stream.watches.get(watch) if stream else None
        if known is None:
            return
        known.credit_bytes += max(credit_bytes, 0)
        if known.opening:
            known.withheld_bytes += credit_bytes
        elif known.node is not None:
            self._routes.grant(known.node, known.shard, number, watch, credit_bytes)
        elif known.starved and known.credit_bytes > 0:
            known.starved = False
            self._failover.add(number, known, self._ticked_ms)

    def deliveries(self, now_ms: float) -> list[tuple[int, list[Event]]]:
        """Everything that became ready for clients since the last call; deltas before replies. The parts of this node get what
        is theirs here, and what they answer to clients leaves too.
        """
        if self._new_leaders:
            self._give_up(self._inflight.take_misled(self._new_leaders))
            self._new_leaders = {}
        out: list[tuple[int, list[Event]]] = []
        while self._touched:
            touched, self._touched = self._touched, set()
            for number in touched:
                stream = self._streams.get(number)
                if stream is None or not (stream.out_deltas or stream.out_replies):
                    continue
                events: list[Event] = [*stream.out_deltas, *stream.out_replies]
                stream.out_deltas, stream.out_replies = [], []
                if stream.ended:
                    stream.ended = {watch: shard for watch, shard in stream.ended.items() if shard in self._schedule.ready}
                if stream.owner is None:
                    out.append((number, events))
                else:
                    self._schedule.parts_called = True
                    stream.owner(number, events, now_ms)
        return out

    # -- answers -----------------------------------------------------------------------------------------------------

    def answered(self, number: int, node: NodeId, deltas: list[Delta], replies: list[Reply], now_ms: float) -> None:
        """A leader (`node`, possibly this one) has something for a stream, or for its shard's crowds."""
        if number <= 0:
            self._schedule.parts_called = True
            self._crowds.arrived(node, ShardId(crowds_of(number)), deltas)
            return
        stream = self._streams.get(number)
        if stream is None:
            return
        self._touched.add(number)
        try:
            self._take_answers(number, stream, node, deltas, replies, now_ms)
        except Exception as error:
            self.fail(number, error, replies)

    def _take_answers(
        self, number: int, stream: LocalStream, node: NodeId, deltas: list[Delta], replies: list[Reply], now_ms: float
    ) -> None:
        if self._crowds.busy:
            for watch in self._crowds.late_of(number):  # the client must not see an answer before the change
                self._serve_member(number, watch, now_ms)
        for delta in deltas:
            self._on_delta(number, stream, node, delta, now_ms)
        if node != self._router.node:
            replies = self._take_remote(number, stream, node, replies)
        if not (stream.watches or stream.lists or stream.arguments or stream.ended):
            stream.out_replies.extend(replies)
            return
        for reply in replies:
            if reply.id in stream.watches:
                self._on_watch_reply(number, stream, node, reply, now_ms)
            elif reply.id in stream.lists:
                stream.out_replies.append(self._page(stream, reply))
            elif reply.id in stream.arguments:
                stream.out_replies.append(self._arguments_answered(number, stream, reply, now_ms))
            elif reply.id and reply.id not in stream.ended:  # 0 is what nobody waits for
                stream.out_replies.append(reply)

    def _take_remote(self, number: int, stream: LocalStream, node: NodeId, replies: list[Reply]) -> list[Reply]:
        """Replies that are still waited for; one that was given up on was answered already. They also teach who leads."""
        taken = []
        for reply in replies:
            shard = self._inflight.take(node, number, reply.id)
            if shard is None:
                if reply.id in stream.watches:  # it was asked for twice
                    taken.append(reply)
                continue
            taken.append(reply)
            if reply.failure is not None and reply.failure.reason in (NotLeader.reason, StaleRoute.reason):
                leader = reply.failure.details.get("leader", "")
                self._router.hint(shard, NodeId(leader) if leader != node else None)
                self._router.learn_split(reply.failure.details.get("split", ""))
        return taken

    def _on_delta(self, number: int, stream: LocalStream, node: NodeId, delta: Delta, now_ms: float) -> None:
        watch = stream.watches.get(delta.watch)
        if watch is None or watch.node != node:
            return
        if delta.failure is not None:
            if delta.failure.reason in _RETRY_REASONS:
                self._failover.add(number, watch, now_ms)
                return
            if not watch.answered:
                self._end(number, watch, delta.failure, everywhere=True)
                return
            self._drop_watch(number, stream, delta.watch)
            if watch.opening:
                self._end_everywhere(number, watch)
        elif (delta.epoch, delta.index) < (watch.epoch, watch.index):
            self._give_back(node, number, watch, delta)  # of an earlier subscription: the client has more already
            return
        elif not delta.reset and (began := (delta.from_epoch, delta.from_index, delta.from_arguments)) != watch.held:
            if watch.opening and began != watch.opened_at:
                return  # of an earlier subscription: this one begins where the client is
            if (delta.epoch, delta.index, delta.arguments) >= watch.held:
                # something between was lost; or it was opened twice, and this shows presence
                self._failover.add(number, watch, now_ms)
            else:
                self._give_back(node, number, watch, delta)
            return
        watch.epoch = delta.epoch
        watch.index = delta.index
        watch.version = delta.arguments
        watch.credit_bytes -= delta.credit_bytes
        stream.out_deltas.append(delta)
        if delta.crowd or watch.crowd is not None:
            self._crowds.place((number, delta.watch), watch, delta.crowd)

    def _serve_member(self, number: int, watch: Watch, now_ms: float) -> int:
        """Pass on what a watch lacks of what its crowd was sent, and return how much that was. If its client takes no more, it
        leaves the crowd.
        """
        key = (number, watch.operation.id)
        lacking = self._crowds.take(key, watch)
        for delta in lacking:
            if watch.node is None:
                break
            if watch.credit_bytes <= 0:
                self._crowds.leave(key, watch)
                if watch.opening:  # the answer would be ignored, and credit withheld for ever
                    self._failover.add(number, watch, now_ms)
                else:
                    watch.node, watch.starved = None, True
                break
            self._on_delta(number, self._streams[number], watch.node, delta, now_ms)
            self._touched.add(number)
        return len(lacking)

    def _give_back(self, node: NodeId, number: int, watch: Watch, delta: Delta) -> None:
        """The leader has charged the watch for a delta that the client will not see, and nobody else would ever grant that."""
        self._routes.grant(node, watch.shard, number, delta.watch, delta.credit_bytes)

    def _on_watch_reply(self, number: int, stream: LocalStream, node: NodeId, reply: Reply, now_ms: float) -> None:
        watch = stream.watches[reply.id]
        if watch.node != node:
            return  # of an earlier subscription
        if reply.failure is None and not watch.opening:
            # The reply before was to an earlier request. What was granted since may have come too early for this one.
            self._failover.add(number, watch, now_ms)
            return
        if reply.failure is None:
            watch.opening = False
            if watch.withheld_bytes:
                self._routes.grant(node, watch.shard, number, reply.id, watch.withheld_bytes)
                watch.withheld_bytes = 0
            if not watch.answered:
                watch.answered = True
                stream.out_replies.append(reply)
            return
        if reply.failure.reason in _RETRY_REASONS:
            self._failover.add(number, watch, now_ms)
        elif reply.failure.reason == InvalidArguments.reason and watch.outdated_requests:
            watch.outdated_requests -= 1
            self._failover.add(number, watch, now_ms)
        else:
            self._end(number, watch, reply.failure, everywhere=True)  # it may have been asked for again since then

    # -- loss --------------------------------------------------------------------------------------------------------

    def fail(self, number: int, error: Exception, in_hand: Iterable[Event] = ()) -> None:
        """Fail a stream after an unexpected exception in the work for it, or raise the error if it concerns the node.

        Its watches end. The replies `in_hand` may be lost, so their operations get an unknown outcome, once. The client repeats
        both, as after the loss of a connection.
        """
        reporter, stream = self._containment.admit(error), self._streams.get(number)
        with self._containment.node_wide:
            reporter.connection_failed(None, error)
            if stream is None:
                return
            lost = {each.id for each in in_hand if isinstance(each, Reply) and each.failure is not _STREAM_FAILED}
            lost -= {0, *stream.watches, *stream.ended, *[reply.id for reply in stream.out_replies]}
            for watch in list(stream.watches.values()):
                self._end(number, watch, _STREAM_FAILED, everywhere=True)
            if stream.owner is None:
                self.live.fail(number, _STREAM_FAILED)
            for operation in sorted(lost):
                self._inflight.take_anywhere(number, operation)
                stream.lists.pop(operation, None)
                stream.arguments.pop(operation, None)
                self.reply(number, Reply(operation, failure=_STREAM_FAILED))

    def node_lost(self, node: NodeId, now_ms: float) -> None:
        """The answers that `node` owed us may be lost."""
        self._router.forget_node(node)
        self._give_up(self._inflight.take_all(node))
        for watches in self._by_shard.values():
            self._reopen_where(watches, lambda watch: watch.node == node, now_ms)

    def leader_changed(self, shard: ShardId, leader: NodeId | None, now_ms: float) -> None:
        """A local replica saw another leader: what waits at the old one will not be answered by it."""
        if leader is None:
            return
        self._router.hint(shard, leader)
        self._new_leaders[shard] = leader
        watches = self._by_shard.get(shard)
        if watches:
            self._reopen_where(watches, lambda watch: watch.node not in (None, leader), now_ms)

    def tick(self, now_ms: float) -> None:
        """Open watches again that lost their leader, and serve those in crowds, some in each turn; give up on operations that a
        peer has sat on for too long.
        """
        self._ticked_ms = now_ms
        if self._crowds.busy:
            self._serve_crowds(now_ms)
        failed: set[int] = set()
        for number, watch in self._failover.take_due(now_ms, self._router.map, self._is_served):
            if number in failed:
                continue
            try:
                if not watch.answered and now_ms >= watch.answer_by_ms:
                    self._end(number, watch, unserved(watch.shard), everywhere=True)
                else:
                    self._resubscribe(number, watch, now_ms)
            except Exception as error:
                self.fail(number, error)
                failed.add(number)
        self._presence.send_due(now_ms)
        late = self._inflight.take_late(now_ms, self._liveness.acknowledges)
        self._give_up(late)
        for number, identifier in late:
            stream = self._streams.get(number)
            unanswered = stream.watches.get(identifier) if stream is not None else None
            if unanswered is not None:
                self._failover.add(number, unanswered, now_ms)

    def _is_served(self, shard: ShardId) -> bool:
        """Whether a watch of this shard can be opened now, or its client can be sent to another gateway."""
        return self._routes.locate(shard) is not None or self._routes.unreachable_leaders.failure(shard) is not None

    def _end(self, number: int, watch: Watch, failure: Failure, *, everywhere: bool = False) -> None:
        """A watch is over, and whoever has it is told why. everywhere: so is who was asked to serve it."""
        stream, identifier = self._streams[number], watch.operation.id
        self._drop_watch(number, stream, identifier)
        if everywhere:
            self._end_everywhere(number, watch)
        if watch.answered:
            at = (watch.epoch, watch.index)
            stream.out_deltas.append(Delta(identifier, *at, *at, False, b"[]", failure))
        else:
            stream.out_replies.append(Reply(identifier, 0, 0, b"", failure))
        self._touched.add(number)

    def _serve_crowds(self, now_ms: float) -> None:
        passed = 0
        for _ in range(WATCHES_SERVED_AT_ONCE):
            key = self._crowds.first_late
            if key is None or passed >= DELTAS_PASSED_AT_ONCE:
                break
            try:
                passed += self._serve_member(key[0], self._streams[key[0]].watches[key[1]], now_ms)
            except Exception as error:
                self.fail(key[0], error)
        passed_on, self._crowds.passed_on = self._crowds.passed_on, []
        for (node, shard, crowd), credit_bytes in passed_on:
            self._routes.grant(node, shard, crowds_of(shard), crowd, credit_bytes)

    @property
    def answered_some(self) -> bool:
        """Whether `deliveries` has something."""
        return bool(self._touched)

    @property
    def busy(self) -> bool:
        """Whether `tick` has something to do in the next turn."""
        return self._crowds.busy

    @property
    def count(self) -> int:
        """Streams that are open."""
        return len(self._streams)

    @property
    def deadline_ms(self) -> float:
        """When `tick` has something to do."""
        return min(self._failover.deadline_ms, self._presence.deadline_ms)

    def _give_up(self, lost: list[tuple[int, int]]) -> None:
        if not lost:
            return
        why = "the leader was lost while the operation was on its way"
        failure = failure_of(Unavailable(why, applied=Applied.UNKNOWN, retry_after_ms=20))
        for number, operation in lost:
            stream = self._streams.get(number)
            if stream is not None and operation not in stream.watches:
                stream.lists.pop(operation, None)
                changed = stream.arguments.pop(operation, None) is not None  # the watch is opened again with the new ones
                self.reply(number, Reply(operation, 0, 0, b"", None if changed else failure))

    def _reopen_where(self, watches: dict[tuple[int, int], Watch], lost: Callable[[Watch], bool], now_ms: float) -> None:
        for (number, _), watch in watches.items():
            if lost(watch):
                self._failover.add(number, watch, now_ms)

    def _drop_watch(self, number: int, stream: LocalStream, identifier: int) -> Watch | None:
        """A watch is over. Nothing is passed on of what those still answer who were asked to serve it."""
        watch = stream.watches.pop(identifier, None)
        if watch is not None:
            for node in watch.asked:
                self._inflight.take(node, number, identifier)
            if self._router.node in watch.asked:
                stream.ended[identifier] = watch.shard
            self._failover.drop(number, watch)
            self._crowds.leave((number, identifier), watch)
            self._presence.drop(number, identifier)
            del self._by_shard[watch.shard][(number, identifier)]
        return watch

    def _resubscribe(self, number: int, watch: Watch, now_ms: float) -> None:
        operation = watch.operation
        shard = self._router.shard_of(operation.space, operation.key)
        if shard != watch.shard:
            del self._by_shard[watch.shard][(number, operation.id)]
            self._by_shard.setdefault(shard, {})[(number, operation.id)] = watch
            watch.shard = shard  # the one before was divided
        if self._routes.locate(watch.shard) is None:
            self._unserve(number, watch, self._routes.unreachable_leaders.failure(watch.shard), now_ms)
            return
        self._send(number, watch.shard, [watch.resubscription()], now_ms)

    # -- sending -----------------------------------------------------------------------------------------------------

    def _send(self, number: int, shard: ShardId, group: list[Operation], now_ms: float) -> None:
        node = self._routes.locate(shard)
        stream = self._streams[number]
        if node is None:
            self._nobody(number, stream, shard, group, now_ms)
            return
        if stream.watches:
            for operation in group:
                watch = stream.watches.get(operation.id)
                if watch is not None:
                    self._crowds.leave((number, operation.id), watch)
                    operation.presence = watch.operation.presence  # its client may have shown something in the same frame
                    watch.ask(node)
                    stream.nodes.add(node)
        if group and group[0].stays:  # a frame may end all that it has opened
            stream.nodes.add(node)
        if node != self._router.node:
            self._inflight.sent(node, number, shard, group, now_ms)
        self._routes.forward(node, shard, number, group)

    def _nobody(self, number: int, stream: LocalStream, shard: ShardId, group: list[Operation], now_ms: float) -> None:
        away = self._routes.unreachable_leaders.failure(shard)
        failure = away or unserved(shard)
        for operation in group:
            change = stream.arguments.pop(operation.id, None)
            watch = stream.watches.get(operation.id if change is None else change.watch)
            if watch is not None:
                self._unserve(number, watch, away, now_ms)
            if change is not None and away is None:  # the watch is opened with the new ones
                stream.out_replies.append(Reply(operation.id))
            elif change is not None or watch is None:
                stream.lists.pop(operation.id, None)
                stream.out_replies.append(Reply(operation.id, 0, 0, b"", failure))
        self._touched.add(number)

    def _unserve(self, number: int, watch: Watch, away: Failure | None, now_ms: float) -> None:
        """Nobody who could open this watch is reached: its client goes where somebody is, or it is tried again."""
        if away is not None:
            self._end(number, watch, away, everywhere=True)
        else:
            self._failover.await_leader(number, watch, now_ms)

    def _register_watch(self, number: int, stream: LocalStream, operation: Operation, shard: ShardId, now_ms: float) -> bool:
        """Whether the watch is to be sent to its leader. If it is open, the client has lost what was on its way: the watch goes
        on from what the client has, and its document does not notice.
        """
        error: ClusterError | None = None
        before = stream.watches.get(operation.id)
        if before is not None and not before.is_of(operation):
            error = InvalidRequest(f"watch {operation.id} is open already, of another document")
        elif before is None and len(stream.watches) >= stream.watches_max:
            error = TooLarge("too many watches on one stream", limit="watches_per_stream_max")
        if error is not None:
            self.reply(number, Reply(operation.id, 0, 0, b"", failure_of(error)))
            return False
        epoch, index = (operation.epoch, operation.index) if operation.index >= 0 else (0, -1)
        operation.credit = operation.credit or CREDIT_DEFAULT_BYTES
        operation.sender_takes = TAKES_CROWDS
        answer_by_ms = now_ms + REMOTE_OPERATION_TIMEOUT_MS
        watch = Watch(operation, shard, epoch, index, operation.credit, answer_by_ms, operation.version)
        if before is not None:
            watch.asked = before.asked
            self._drop_watch(number, stream, operation.id)
            stream.out_deltas = [delta for delta in stream.out_deltas if delta.watch != operation.id]
        stream.watches[operation.id] = watch
        self._by_shard.setdefault(shard, {})[(number, operation.id)] = watch
        return True

    def _unwatch(self, number: int, stream: LocalStream, operation: Operation, unsent: list[Operation]) -> None:
        """The operation's id is the watch's. The watch ends here and now; whoever serves it is told and does not answer. If it
        was not open yet, this is its one answer too. unsent: what the same batch would open it with. None of that leaves.
        """
        watch = self._drop_watch(number, stream, operation.id)
        self.reply(number, Reply(operation.id))
        for change in unsent:
            if change.kind == Kind.ARGUMENTS:
                stream.arguments.pop(change.id, None)
                stream.out_replies.append(Reply(change.id))
        if watch is not None:
            self._end_everywhere(number, watch)

    def _end_everywhere(self, number: int, watch: Watch) -> None:
        """Tell all nodes that serve the watch, or were asked to and may do so yet, that it is over."""
        for node in watch.asked:
            if node != self._router.node or watch.shard in self._replicas:
                self._routes.forward(node, watch.shard, number, [watch.ending()])

    def _change_arguments(
        self,
        number: int,
        stream: LocalStream,
        operation: Operation,
        groups: dict[ShardId, list[Operation]],
        opening: dict[int, list[Operation]],
    ) -> None:
        """The operation goes to whoever serves the watch; wherever it is opened next, it is opened with these arguments.

        opening: what this batch opens watches with.
        """
        watch = stream.watches.get(operation.watch)
        self._touched.add(number)
        if watch is None:
            failure = failure_of(InvalidRequest(f"no watch {operation.watch} is open"))
            stream.out_replies.append(Reply(operation.id, 0, 0, b"", failure))
            return
        change = watch.change(operation)
        if operation.watch in opening:
            opening[operation.watch].append(operation)
        elif watch.node is None:
            stream.out_replies.append(Reply(operation.id))
            return
        stream.arguments[operation.id] = change
        groups.setdefault(watch.shard, []).append(operation)

    def _arguments_answered(self, number: int, stream: LocalStream, reply: Reply, now_ms: float) -> Reply:
        """A leader took the arguments, or refused them; one that does not serve the watch leaves it to the next."""
        change = stream.arguments.pop(reply.id)
        watch = stream.watches.get(change.watch)
        if reply.failure is None or watch is None:
            return reply
        newest = watch.operation.version == change.version
        if reply.failure.reason != InvalidArguments.reason:
            if not newest:
                return reply
            self._failover.add(number, watch, now_ms)
            return Reply(reply.id)
        if newest:
            watch.restore(change)
        for identifier, later in stream.arguments.items():
            if (later.watch, later.before[1]) == (change.watch, change.version):
                stream.arguments[identifier] = later._replace(before=change.before)  # it may be refused too
        return reply

    def _submit_list(
        self, number: int, stream: LocalStream, operation: Operation, groups: dict[ShardId, list[Operation]]
    ) -> None:
        """A listing goes through the shards in order of their hashes; its page token says where it stands."""
        try:
            check_may_list(self._metadata, self._programs, operation.space, operation.principal)
            listing = listing_of(operation.page_token, self._router.map)
        except ClusterError as error:
            self.reply(number, Reply(operation.id, 0, 0, b"", failure_for_clients(error)))
            return
        stream.lists[operation.id] = listing
        inner = copy(operation)
        inner.page_token, inner.shard_end = listing.after.encode(), listing.end
        groups.setdefault(listing.shard, []).append(inner)

    def _page(self, stream: LocalStream, reply: Reply) -> Reply:
        """Point the page's token at the rest of this shard, or at the next one."""
        listing = stream.lists.pop(reply.id)
        if reply.failure is not None:
            return reply
        return next_page(reply, listing)
