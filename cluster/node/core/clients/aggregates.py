"""Scatter-gather queries for aggregates, index pages and feeds: queries all shard leaders and merges their partial results.

Identical queries that arrive together share one round. A query that arrives during a round waits for the next one, because its
result must include every write that was acknowledged before it. The cost is thus independent of the number of clients.

Invariant: each document is counted once, at one position. A round queries every shard of one shard map for its whole range, and
a shard that has since split rejects the query. If any partial result is missing, the query fails and the client retries.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import msgspec

from cluster.documents.runtime import DeclaredAggregate, MergedResult
from cluster.documents.views.indexes import Scope
from cluster.documents.views.measures import AggregateTotal
from cluster.errors import ClusterError, InvalidRequest, PermissionDenied, Unavailable
from cluster.foundation.payloads import Relayed
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply
from cluster.ids import SYSTEM_SHARD
from cluster.node.core.clients.feeds import MergedChanges, mark_of
from cluster.node.core.clients.listings import owns_space
from cluster.node.core.clients.permits import Permit, Permits
from cluster.node.core.clients.streams import Streams
from cluster.node.core.context import CoreContext
from cluster.shard.faults.suspension import suspended_error
from cluster.shard.reads.changes import PUBLIC
from cluster.shard.reads.totals import PartialResult
from cluster.shard.refusals import failure_for_clients

MERGED_BYTES = 64 * 1024
"""The bytes of partial results to merge per turn. Merging this much takes a few milliseconds."""

Requester = tuple[int, int, Permit | None]
"""A client's request: its stream number, its operation ID, and its permit if the index is scoped."""


class QueryKey(NamedTuple):
    """The identity of a query on an aggregate, a secondary index or a feed. Requests with the same identity share one result.

    name: the name of the aggregate or index.
    page: for an index, the requested page. For a feed, the token from which to resume.
    who: the principal that sent the query, if the index's results depend on the principal. Otherwise empty.
    public: whether a feed has only the documents that a public index shows.
    scope: the document from which each request needs its own permit, if any.
    hides_count: whether the result hides the number of documents (see `DeclaredAggregate.hides_count`).
    """

    space: str
    name: str
    page: bytes
    who: str
    public: bool = False
    scope: Scope | None = None
    hides_count: bool = False


@dataclass(slots=True)
class _Round:
    """One scatter-gather execution of a query across the shards, shared by all clients that are waiting for it.

    missing: the number of partial results that have not been merged yet.
    pieces: what remains to be merged of the current one.
    left_out: the number of documents that are excluded from the result (see `PartialResult`).
    """

    question: QueryKey
    merged: MergedResult
    askers: list[Requester]
    missing: int = 0
    complete: bool = True
    left_out: int = 0
    pieces: list[bytes] = field(default_factory=list)

    def answer(self) -> bytes:
        """Encode the response for clients. An aggregate's result supplies its own `left_out`."""
        left_out = self.left_out
        if self.question.hides_count:
            left_out = min(left_out, 1)
        return msgspec.json.encode({"complete": self.complete, "left_out": left_out, **self.merged.result()})


class Aggregates:
    """A background task that runs the aggregate, index and feed queries of this node's clients across all shards."""

    def __init__(self, context: CoreContext, streams: Streams, permits: Permits) -> None:
        self._permits = permits
        self._gates = context.gates
        self._node = context.node
        self._routing = context.routing
        self._metadata = context.metadata
        self._programs = context.programs
        self._cluster_id = context.cluster_id
        self._streams = streams
        self.deadline_ms = math.inf  # this task has no timers
        self.owns_space: Callable[[str, str], bool] = partial(owns_space, context.metadata)
        """Returns whether a principal owns a space. The test kit replaces it, because its cluster is plain."""

        streams.answer_here(Kind.QUERY, lambda number, query: self._asked.append((number, query)))
        self._asked: list[tuple[int, Operation]] = []
        """The queries received since the last tick, with their stream numbers."""
        self._unpermitted: set[Permit] = set()
        """The permits whose requests wait for the first decision."""
        self._waiting: dict[QueryKey, list[Requester]] = {}
        """The requests that are waiting for the next round of each query."""
        self._admitted_by: dict[QueryKey, bytes] = {}
        """For each waiting query, the hash of the code whose gate admitted its requests, or empty if they differ."""
        self._next: list[QueryKey] = []
        """The waiting queries that have no round in progress."""
        self._running: set[QueryKey] = set()
        self._rounds: dict[int, _Round] = {}
        """The rounds in progress, by the number of the internal stream that queries the shards."""
        self._arrived: deque[tuple[int, Reply | Delta]] = deque()
        """Responses from shards that have not been merged yet, with their stream numbers."""

    @property
    def busy(self) -> bool:
        """Whether `tick` has work. This is polled often and is usually false."""
        return bool(self._asked or self._next or self._arrived)

    def tick(self, now_ms: float) -> None:
        """Admit new queries, merge partial results, and start every round that can start."""
        queries = self._asked
        self._asked = []
        for number, query in queries:
            try:
                self._admit(number, query, now_ms)
            except ClusterError as error:
                self._answer([(number, query.id, None)], b"", failure_for_clients(error), now_ms)
        merged_bytes = 0
        while self._arrived and merged_bytes < MERGED_BYTES:
            number, reply = self._arrived.popleft()
            if number in self._rounds:
                merged_bytes += self._merge(number, reply, now_ms)
        questions = self._next
        self._next = []
        for question in questions:
            self._begin(question, self._waiting.pop(question), now_ms)

    def _admit(self, number: int, query: Operation, now_ms: float) -> None:
        """Queue a request for the next round, or ask for its permit. Raises Overloaded, or an error from `authorize`."""
        question = self.authorize(query)
        code_hash = self._metadata.space(question.space).code_hash
        if question.scope is None:
            self._enqueue(question, code_hash, (number, query.id, None))
        else:
            listener = partial(self._on_decision, question, code_hash, number, query.id)
            self._unpermitted.add(self._permits.request(question.space, question.scope, query.principal, listener, now_ms))

    def _on_decision(
        self, question: QueryKey, code_hash: bytes, number: int, query: int, permit: Permit, now_ms: float
    ) -> None:
        """Act on a permit's first decision. `_answer` applies the later ones."""
        if permit not in self._unpermitted:
            return
        self._unpermitted.remove(permit)
        if permit.failure is None:
            self._enqueue(question, code_hash, (number, query, permit))
        else:
            self._answer([(number, query, permit)], b"", permit.failure, now_ms)

    def _enqueue(self, question: QueryKey, code_hash: bytes, asker: Requester) -> None:
        if question not in self._waiting and question not in self._running:
            self._next.append(question)
        self._waiting.setdefault(question, []).append(asker)
        if self._admitted_by.setdefault(question, code_hash) != code_hash:
            self._admitted_by[question] = b""

    def _answer(self, askers: list[Requester], payload: bytes, failure: Failure | None, now_ms: float) -> None:
        for number, query, permit in askers:
            reply = Reply(query, payload=Relayed(payload), failure=failure)
            if permit is not None and permit.failure is not None:  # a slow round may have read rows after a revocation
                reply = Reply(query, failure=permit.failure)
            self._permits.release(permit)
            self._streams.handle_responses(number, self._node, [], [reply], now_ms)

    def authorize(self, query: Operation) -> QueryKey:
        """Authorize a query and return its identity.

        Raises PermissionDenied, or an error from `find` or `DeclaredAggregate.page`.
        """
        _, aggregate, index = self.find(query.space, query.aggregate)
        if not self._gates.admits(aggregate.admits, query.space, query.principal):
            raise PermissionDenied("access denied by the aggregate's gate")
        hides_count = aggregate.hides_count
        if not index:
            public = bool(query.page) and self._needs_public_feed(query, aggregate)
            return QueryKey(query.space, query.aggregate, query.page, "", public, hides_count=hides_count)
        page = aggregate.page(index, query.page)
        who = query.principal if page.personal else ""
        return QueryKey(query.space, query.aggregate, query.page, who, scope=page.scope, hides_count=hides_count)

    def _needs_public_feed(self, query: Operation, aggregate: DeclaredAggregate) -> bool:
        """Whether the caller may not have the full feed. Raises PermissionDenied if there is no public one either."""
        if self.owns_space(query.space, query.principal):
            return False
        if self._gates.admits(aggregate.grants_feed, query.space, query.principal):
            return False
        if aggregate.has_public_index:
            return True
        raise PermissionDenied(
            f"only owners and operators of {query.space} may follow this feed, and those whom the aggregate's @read.feed "
            "admits. Whoever it admits (every user, with `feed = anyone`) sees every key, and the public fields of every "
            "document's export, regardless of `of`, `scope` and the documents' gates",
            by="feed",
        )

    def find(self, space: str, name: str) -> tuple[bytes, DeclaredAggregate, str]:
        """Resolve `name` to the space's code hash, the aggregate, and the name of the index, if any.

        Raises InvalidRequest, UnknownSpace, DocumentSuspended or CodeMissing.
        """
        wanted, _, index = name.partition(".")
        code_hash = self._metadata.space(space).code_hash
        program = self._programs.get(code_hash)
        if self._metadata.suspends(program):
            raise suspended_error(space)
        aggregates = program.aggregates
        if wanted not in aggregates:
            raise InvalidRequest(f"{space} has no aggregate {wanted[:64]!r}; available: {', '.join(aggregates) or 'none'}")
        return code_hash, aggregates[wanted], index

    def _begin(self, question: QueryKey, askers: list[Requester], now_ms: float) -> None:
        """Start a round by sending the query to the shards."""
        space, name, page, who, public, _, hides_count = question
        admitted_by = self._admitted_by.pop(question)
        try:
            code_hash, aggregate, index = self.find(space, name)
            if code_hash != admitted_by:  # the new gate may deny access, or the new index may be personal
                raise Unavailable("the space's code changed while the query was waiting", retry_after_ms=20)
            shards = [shard for shard in self._routing.map.shards if shard.shard != SYSTEM_SHARD]
            merged: MergedResult
            if index:
                merged = aggregate.page(index, page)
                parts = [(shard, page) for shard in shards]
            elif page:
                after = msgspec.json.decode(page, type=str)
                merged = MergedChanges(mark_of(self._cluster_id, space, name), after, shards)
                parts = merged.asked
            else:
                merged = aggregate.total(hides_count)
                parts = [(shard, page) for shard in shards]
        except ClusterError as error:
            self._answer(askers, b"", failure_for_clients(error), now_ms)
            return

        self._running.add(question)
        number = self._streams.open(self._keep)
        asked = self._rounds[number] = _Round(question, merged, askers)
        for shard, wanted in parts:
            asked.missing += 1
            part = Operation(asked.missing, Kind.QUERY, space, "", who)
            part.aggregate = name + PUBLIC if public else name
            part.page = wanted
            part.code_hash = code_hash
            part.shard_end = shard.end
            self._streams.submit_to(number, shard.shard, part, now_ms)

    def _keep(self, number: int, events: list[Reply | Delta], _: float) -> None:
        """Queue responses from shards for the next `tick`."""
        self._arrived += [(number, event) for event in events]

    def _merge(self, number: int, reply: Reply | Delta, now_ms: float) -> int:
        """Merge a piece of a shard's response and return the cost. The last response or the first failure ends the round."""
        asked = self._rounds[number]
        assert isinstance(reply, Reply), "nothing is watched on this stream"
        if reply.failure is None:
            if not asked.pieces:
                part = _decode_part(reply.payload)
                asked.complete &= part.upgraded
                asked.left_out += part.left_out
                asked.pieces = pieces_of(asked.merged, bytes(part.merged))
            piece = asked.pieces.pop()
            asked.merged.absorb(piece)
            if asked.pieces:
                self._arrived.appendleft((number, reply))
                return len(piece)
            asked.missing -= 1

        if reply.failure is not None or not asked.missing:
            del self._rounds[number]
            self._running.remove(asked.question)
            if asked.question in self._waiting:
                self._next.append(asked.question)
            self._streams.close(number)
            self._answer(asked.askers, b"" if reply.failure else asked.answer(), reply.failure, now_ms)
        return len(reply.payload)


def pieces_of(merged: MergedResult, part: bytes) -> list[bytes]:
    """Divide a partial result into what is merged at once. Pages have a size limit, and so does each measure."""
    if len(part) > MERGED_BYTES and isinstance(merged, AggregateTotal):
        return merged.divide(part)
    return [part]


_decode_part = msgspec.json.Decoder(PartialResult).decode
