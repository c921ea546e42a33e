"""The follower's side of divergence detection: responds to the leader's queries about documents and executes its verdict.

Invariant: a query about a log index is answered only once this replica has applied that index. A checkpoint is accepted only
from the leader of the current term.
"""

from __future__ import annotations

from contextlib import suppress

from cluster.errors import ApplyHalted, StorageDamaged
from cluster.errors.obstacles import DocumentNotReady
from cluster.ids import LogIndex, Name, ShardId
from cluster.node.core.containment import FaultBoundary
from cluster.node.core.divergence.reports import DivergenceReports
from cluster.shard import divergence
from cluster.shard.messages.divergence import (
    CompareRequest,
    EvidenceRequest,
    HealedItem,
    Resolution,
    VerdictItem,
)
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.replica import ShardReplica

DivergenceQuery = CompareRequest | EvidenceRequest


class FollowerComparer:
    """The follower side of divergence detection, for all local replicas.

    It answers the leaders' queries, and repairs or freezes a document when the leader orders it to.
    """

    def __init__(self, replicas: dict[ShardId, ShardReplica], reports: DivergenceReports) -> None:
        self._replicas = replicas
        self._reports = reports
        self._waiting: dict[tuple[ShardId, type], DivergenceQuery] = {}
        """The latest unanswered query of each type for each shard."""
        self._settled: dict[ShardId, tuple[Name, LogIndex]] = {}
        """For each shard, the document that was last examined, and an index that the leader had applied at that time."""

    @property
    def waits(self) -> bool:
        """Whether there are unanswered queries."""
        return bool(self._waiting)

    @property
    def ready(self) -> bool:
        """Whether any pending query can be answered or dropped now."""
        for (shard, _), question in self._waiting.items():
            replica = self._replicas.get(shard)
            if replica is None or not replica.health.may_compare or _can_answer(replica, question):
                return True
        return False

    def ask(self, question: DivergenceQuery, turn: ReadyBuilder) -> None:
        """Accept a leader's query, and answer it immediately if possible. Raises DocumentNotReady or StorageDamaged."""
        self._waiting[(question.shard, type(question))] = question
        self._answer(question, turn)

    def answer(self, turn: ReadyBuilder, work_for: FaultBoundary) -> None:
        """Answer the queries that have become answerable. A query that hits a fault is dropped, and the leader retries."""
        for key, question in list(self._waiting.items()):
            replica = self._replicas.get(question.shard)
            if replica is None:
                del self._waiting[key]
                continue
            # The next read will detect and report any corruption.
            with work_for(replica), suppress(DocumentNotReady, ApplyHalted, StorageDamaged):
                self._answer(question, turn)

    def _answer(self, question: DivergenceQuery, turn: ReadyBuilder) -> None:
        replica = self._replicas.get(question.shard)
        if replica is None or not replica.health.may_compare:
            del self._waiting[(question.shard, type(question))]  # a corrupt replica's state is not evidence
            return
        node = replica.members.node_of(question.sender)
        if not _can_answer(replica, question) or node is None:
            return
        del self._waiting[(question.shard, type(question))]
        if isinstance(question, CompareRequest):
            turn.send_bulk(node, divergence.compare(replica, question))
        else:
            self._settled[replica.id] = (question.space, question.key), question.settled
            turn.send_bulk(node, divergence.give_evidence(replica, question))

    def on_verdict(self, replica: ShardReplica, verdict: VerdictItem, turn: ReadyBuilder) -> None:
        """Store the leader's report, and repair or freeze the document as it specifies."""
        if replica.leads or verdict.term != replica.raft.term or verdict.sender != replica.raft.leader:
            return
        self._reports.keep(verdict.divergence)
        if verdict.heals:
            self._take_over(replica, verdict, turn)
        elif verdict.divergence.remedy is Resolution.FROZEN:
            divergence.freeze(replica, verdict.divergence, turn)
        self._reports.look_at_health(replica)

    def _take_over(self, replica: ShardReplica, verdict: VerdictItem, turn: ReadyBuilder) -> None:
        """Replace the local state of a document with the majority's, and confirm once it is durable."""
        if not replica.health.may_compare:
            return
        name = verdict.divergence.name
        asked, settled = self._settled.pop(replica.id, (None, LogIndex(0)))
        chain = divergence.take_over(replica, verdict, settled if asked == name else LogIndex(0), turn)
        node = replica.members.node_of(verdict.sender)
        if chain is None or node is None:
            return
        self._reports.taken_over(verdict.divergence)
        turn.send_after_sync(node, HealedItem(replica.id, replica.replica, verdict.sender, *name, chain))


def _can_answer(replica: ShardReplica, question: DivergenceQuery) -> bool:
    """Return whether a replica has applied the entries that a query covers, and can read the query's documents."""
    is_readable = replica.cache.is_readable
    if isinstance(question, CompareRequest):
        return question.applied <= replica.finished and all(is_readable((mark.space, mark.key)) for mark in question.marks)
    return question.settled <= replica.finished and is_readable((question.space, question.key))
