"""Decides the fate of the command of a parked document: either the leader aborts it, or the replicas retry it.

A replica that has parked a document promises not to run the command, and queries the other replicas. If any has finished the
command, that outcome stands. Otherwise the leader logs an abort. docs/internals/runaways.md describes the protocol.

Invariant: a command is aborted only if every replica that has led since it was logged has promised not to run it, so no client
has received its outcome. If any other replica has not promised, the abort increases the document's epoch.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, LogIndex, NodeId, ReplicaId, ShardId
from cluster.node.core.context import CoreContext
from cluster.node.core.replicas.halts import REPLY_MS
from cluster.raft.events import Propose
from cluster.shard import apply_loop
from cluster.shard.apply.kinds import KINDS, Trait
from cluster.shard.faults import parking
from cluster.shard.faults.halted import command_at, isolating_entry, members_since, progress_of
from cluster.shard.faults.isolations import Promise
from cluster.shard.messages.halts import AbortQuery, AbortReply, HaltQuery, HaltReply, Progress
from cluster.shard.model.entries import Abort
from cluster.shard.model.parked import ParkedState
from cluster.shard.replica import ShardReplica

ASK_AGAIN_MS = 500.0


@dataclass(slots=True)
class Inquiry:
    """One replica's poll of its peers about an interrupted command, with the replies so far.

    term: the term in which the replica polled as the leader, or 0 if it is not the leader.
    since_ms, asked_ms: the times of the first and the last query.
    final_at: see `AbortReply`.
    forced: if an operator forced the abort and accepted the loss of acknowledged commands, the reason that the operator gave.
    """

    parked: ParkedState
    query: HaltQuery
    term: int = 0
    since_ms: float = 0.0
    asked_ms: float = float("-inf")
    replies: dict[ReplicaId, Progress] = field(default_factory=dict)
    final_at: LogIndex | None = None
    forced: str | None = None


class Aborts:
    """One node's side of the protocol that aborts or retries the interrupted commands of parked documents.

    news: the documents that were parked since the node last logged them.
    proposed: the number of aborts that this node has proposed.
    """

    def __init__(self, context: CoreContext) -> None:
        self._context = context
        self.inquiries: dict[ShardId, dict[DocumentId, Inquiry]] = {}
        self.news: list[tuple[ShardId, ParkedState]] = []
        self.proposed = 0

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """Query the peers about the commands of a replica's parked documents, and act on the replies so far."""
        known = self.inquiries.pop(replica.id, {})
        if not replica.cache.unready.parked or not replica.health.may_vote or replica.health.damaged:
            return

        inquiries = {}
        try:
            for parked in list(replica.cache.unready.parked.values()):
                if parked.waits and parked.id in replica.cache.unready.parked and not parking.is_decided(replica, parked):
                    inquiry = known.get(parked.id)
                    if inquiry is None or inquiry.parked is not parked:
                        inquiry = self._begin(replica, parked, now_ms)
                    inquiries[parked.id] = inquiry
                    self._ask(replica, inquiry, now_ms)
                    self._decide(replica, inquiry, now_ms)
        except StorageDamaged as error:
            replica.silence(error, self._context.turn)

        if inquiries:
            self.inquiries[replica.id] = inquiries

    def blocking_nodes(self, replica: ShardReplica, document: DocumentId) -> list[NodeId]:
        """Return the nodes that block the abort of a document's command, because they may have acknowledged it."""
        inquiry = self.inquiries.get(replica.id, {}).get(document)
        if inquiry is None:
            return []
        members = members_since(replica, inquiry.query.index)
        return sorted({members[each] for each in _without_promise(replica, inquiry) & _leaders_since(replica, inquiry.query)})

    def force(self, replica: ShardReplica, document: DocumentId, reason: str, now_ms: float) -> None:
        """Isolate a document's command on an operator's order, even though it may have been acknowledged."""
        inquiry = self.inquiries.get(replica.id, {}).get(document)
        if inquiry is not None:
            inquiry.forced = reason
            self._context.replica_changed(replica, now_ms)

    def on_query(self, node: NodeId, item: AbortQuery, now_ms: float) -> None:
        """Reply with the local replica's progress on a command, after promising not to run it if the leader asks for that."""
        query = item.command
        turn = self._context.turn
        replica = self._context.replicas.get(query.shard)
        if replica is None or replica.replica != query.receiver or replica.health.failed:  # its promise would not be durable
            return
        apply_loop.settle(replica, (query.space, query.key), turn)
        if query.wants_promise:
            self._promise(replica, query, item.cause)
        progress = progress_of(replica, query)
        is_final = progress is Progress.APPLIED and replica.serves and replica.request_tracker.led_term is not None
        answer = HaltReply(query.shard, replica.replica, query.index, query.offset, progress)
        reply = AbortReply(answer, replica.raft.term, replica.raft.commit_index if is_final else LogIndex(0))
        (turn.send_when_durable if progress is Progress.PROMISED else turn.send_now)(node, reply)

    def on_reply(self, node: NodeId, item: AbortReply, now_ms: float) -> None:
        """Record another replica's progress on a command."""
        reply = item.command
        replica = self._context.replicas.get(reply.shard)
        if replica is None or item.term != replica.raft.term:
            return
        for inquiry in self.inquiries.get(reply.shard, {}).values():
            is_current = replica.cache.unready.parked.get(inquiry.parked.id) is inquiry.parked
            is_meant = is_current and inquiry.parked.command == (reply.index, reply.offset)
            if is_meant and members_since(replica, reply.index).get(reply.sender) == node:
                inquiry.replies[reply.sender] = reply.progress
                inquiry.final_at = inquiry.final_at or item.final_at or None
        self._context.replica_changed(replica, now_ms)

    def _begin(self, replica: ShardReplica, parked: ParkedState, now_ms: float) -> Inquiry:
        index, offset = parked.command
        query = HaltQuery(replica.id, replica.replica, index, replica.raft.term_of(index), offset, *parked.id)
        self._promise(replica, query, parked.cause)
        self.news.append((replica.id, parked))
        return Inquiry(parked, query, since_ms=now_ms)

    def _promise(self, replica: ShardReplica, query: HaltQuery, cause: Abort) -> None:
        parked = replica.cache.unready.parked.get(DocumentId(query.space, query.key))
        retries = parked is not None and not parked.waits and parked.command == (query.index, query.offset)
        if not retries and progress_of(replica, query) is Progress.NOT_APPLIED:
            replica.isolations.promise(Promise(query.index, query.term, query.offset, cause), self._context.turn.batch)

    def _ask(self, replica: ShardReplica, inquiry: Inquiry, now_ms: float) -> None:
        context = self._context
        term = replica.raft.term if replica.leads else 0
        if term != inquiry.term:  # a different leader may have released a replica from its promise
            inquiry.term = term
            inquiry.since_ms = now_ms
            inquiry.replies = {}
        elif now_ms - inquiry.asked_ms < ASK_AGAIN_MS:
            return
        inquiry.asked_ms = now_ms
        for member, node in members_since(replica, inquiry.query.index).items():
            if node != context.node and node in context.connected:
                query = replace(inquiry.query, receiver=member, wants_promise=replica.leads)
                # after its own promise is durable
                context.turn.send_when_durable(node, AbortQuery(query, inquiry.parked.cause))

    def _decide(self, replica: ShardReplica, inquiry: Inquiry, now_ms: float) -> None:
        raft = replica.raft
        parked = inquiry.parked
        turn = self._context.turn
        if replica.isolations.has(*parked.command):
            return
        # Once a leader has committed an entry of its own term, no abort from an earlier leader can still commit.
        decides = replica.leads and raft.term_of(raft.commit_index) == raft.term
        is_final = inquiry.final_at is not None and inquiry.final_at <= raft.commit_index
        must_apply = is_final or (decides and Progress.APPLIED in inquiry.replies.values())
        if not parked.retried and (must_apply or progress_of(replica, inquiry.query) is not Progress.PROMISED):
            parking.retry(replica, parked, turn)
        elif must_apply:
            apply_loop.give_up(replica, parked, now_ms, turn)
        elif decides and parked.live is not None and parked.next_index == parked.command.entry:
            self._abort(replica, inquiry, now_ms)

    def _abort(self, replica: ShardReplica, inquiry: Inquiry, now_ms: float) -> None:
        """Propose the abort if it is safe and no further reply is likely."""
        parked = inquiry.parked
        query = inquiry.query
        context = self._context
        assert parked.live is not None, "the document stands before the command"
        lacking = _without_promise(replica, inquiry)
        members = members_since(replica, query.index)
        if inquiry.forced is not None:
            entry = isolating_entry(replica, parked.live, query, inquiry.forced, unsafe=True)
        else:
            asked = [each for each in lacking - inquiry.replies.keys() if members[each] in context.connected]
            if (asked and now_ms - inquiry.since_ms < REPLY_MS) or lacking & _leaders_since(replica, query):
                return
            # A key with an epoch would count as deleted. A replica that did create the document is outvoted instead.
            creates = not parked.live.epoch and Trait.CREATES in KINDS[command_at(replica, parked.command).kind].traits
            entry = isolating_entry(replica, parked.live, query, "", unsafe=bool(lacking) and not creates, abort=parked.cause)
            self.proposed += 1
        replica.handle(Propose([entry]), now_ms, context.turn)


def _without_promise(replica: ShardReplica, inquiry: Inquiry) -> set[ReplicaId]:
    """Return the replicas that have run the command or still may."""
    replies = inquiry.replies | {replica.replica: progress_of(replica, inquiry.query)}
    return {each for each in members_since(replica, inquiry.query.index) if replies.get(each) is not Progress.PROMISED}


def _leaders_since(replica: ShardReplica, query: HaltQuery) -> set[ReplicaId]:
    """Return the replicas that may have sent a command's outcome to a client: the leaders of its term and all later ones.

    Returns all members if this replica does not know the leader of one of those terms.
    """
    raft = replica.raft
    recent = replica.recent_leaders
    seen = dict(zip(recent[::2], map(ReplicaId, recent[1::2]), strict=True))
    leaders = set()
    index = query.index
    while index <= raft.last_index:
        term = raft.term_of(index)
        if term not in seen:
            return set(members_since(replica, query.index))
        leaders.add(seen[term])
        index = LogIndex(bisect_right(range(raft.last_index + 1), term, index, key=lambda at: raft.term_of(LogIndex(at))))
    return leaders
