"""Answers questions for aggregates, for pages of their indexes, and for what has changed for them: asks the leaders of all
shards, and merges their parts.

Equal questions that arrive together are one round. Those that arrive while it runs wait for the next one, because an answer has
every write that was acknowledged before its question. So the cost does not grow with the number of those who ask.

Invariant: each document is counted once, at one position. A round asks every shard of one map for all that it has there, and a
shard that was split refuses. If one part is missing there is no answer: whoever asks tries again.
"""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from cluster.core.clients.feeds import MergedChanges, mark_of
from cluster.core.clients.listings import check_may_list
from cluster.core.clients.streams import Streams
from cluster.core.context import CoreContext
from cluster.documents.runtime import Aggregated, Merged
from cluster.errors import ClusterError, InvalidRequest, PermissionDenied, Unavailable
from cluster.ids import SYSTEM_SHARD, Principal
from cluster.payloads import Relayed
from cluster.session.operations import Delta, Failure, Kind, Operation, Reply
from cluster.shard.model.usage import Usage
from cluster.shard.reads.totals import Part
from cluster.shard.refusals import failure_for_clients

MERGED_BYTES = 64 * 1024
"""Parts that are merged in one turn. This takes a few milliseconds."""

Asker = tuple[int, int]
"""A client stream, and the id of the operation there."""


class Question(NamedTuple):
    """A question. name: of an aggregate, or of an index. page: which one of the index, or which changes of the aggregate.
    who: the person, if the index has the documents of one.
    """

    space: str
    name: str
    page: bytes
    who: str


@dataclass(slots=True)
class _Round:
    """One question to all shards. missing: how many parts are not merged yet. left_out: see `Part`."""

    question: Question
    merged: Merged
    askers: list[Asker]
    missing: int = 0
    complete: bool = True
    left_out: int = 0

    def answer(self) -> bytes:
        """What clients get. The result of an aggregate has a `left_out` of its own."""
        return msgspec.json.encode({"complete": self.complete, "left_out": self.left_out, **self.merged.result()})


class Aggregates:
    """The questions of this node's clients."""

    def __init__(self, context: CoreContext, usage: Usage, streams: Streams) -> None:
        self._usage = usage
        self._node = context.node
        self._router = context.router
        self._metadata = context.metadata
        self._programs = context.programs
        self._cluster_id = context.cluster_id
        self._streams = streams
        self.deadline_ms = math.inf  # nothing here waits for a time
        streams.answer_here(Kind.QUERY, lambda number, query: self._asked.append((number, query)))
        self._asked: list[tuple[int, Operation]] = []
        """The queries of clients since the last step, with their streams."""
        self._waiting: dict[Question, list[Asker]] = {}
        """Those who wait for the next round."""
        self._admitted_by: dict[Question, bytes] = {}
        """The code whose gate has admitted the first of them."""
        self._next: list[Question] = []
        """Those of them for which no round runs."""
        self._running: set[Question] = set()
        self._rounds: dict[int, _Round] = {}
        """By the number of the stream on which the shards are asked."""
        self._arrived: deque[tuple[int, Reply | Delta]] = deque()
        """Answers of shards that wait until they are merged, with their streams."""

    @property
    def busy(self) -> bool:
        """Whether `tick` has something to do. Every turn asks this, and mostly nobody has a question."""
        return bool(self._asked or self._next or self._arrived)

    def tick(self, now_ms: float) -> None:
        """Take what clients have asked, merge what shards have answered, and begin all rounds that can begin."""
        queries, self._asked = self._asked, []
        for number, query in queries:
            try:
                question = self.admitted(query)
            except ClusterError as error:
                self._answer([(number, query.id)], b"", failure_for_clients(error), now_ms)
                continue
            if question not in self._waiting and question not in self._running:
                self._next.append(question)
            self._waiting.setdefault(question, []).append((number, query.id))
            self._admitted_by.setdefault(question, self._metadata.space(question.space).code_hash)
        merged_bytes = 0
        while self._arrived and merged_bytes < MERGED_BYTES:
            number, reply = self._arrived.popleft()
            if number in self._rounds:
                merged_bytes += self._merge(number, reply, now_ms)
        questions, self._next = self._next, []
        for question in questions:
            self._begin(question, self._waiting.pop(question), now_ms)

    def _answer(self, askers: list[Asker], payload: bytes, failure: Failure | None, now_ms: float) -> None:
        for number, query in askers:
            self._streams.answered(number, self._node, [], [Reply(query, payload=Relayed(payload), failure=failure)], now_ms)

    def admitted(self, query: Operation) -> Question:
        """The question of a client. Raises PermissionDenied if it may not, and what `find` and `Aggregated.page` raise."""
        _, aggregate, index = self.find(query.space, query.aggregate)
        admitted = aggregate.admits(Principal.parse(query.principal))
        if steps := aggregate.steps_read():
            self._usage.charge_read(query.space, "", query.principal, steps)
        if not admitted:
            raise PermissionDenied("the aggregate's gate says no")
        if not index:
            if query.page:  # a feed names every document, also those that no index shows
                check_may_list(self._metadata, self._programs, query.space, query.principal)
            return Question(query.space, query.aggregate, query.page, "")
        personal = aggregate.page(index, query.page).personal
        return Question(query.space, query.aggregate, query.page, query.principal if personal else "")

    def find(self, space: str, name: str) -> tuple[bytes, Aggregated, str]:
        """The code that has an aggregate, itself, and the index that is named with it. Raises InvalidRequest, UnknownSpace or
        CodeMissing.
        """
        wanted, _, index = name.partition(".")
        code_hash = self._metadata.space(space).code_hash
        aggregates = self._programs.get(code_hash).aggregates
        if wanted not in aggregates:
            raise InvalidRequest(f"{space} has no aggregate {wanted[:64]!r}, but {', '.join(aggregates) or 'none at all'}")
        return code_hash, aggregates[wanted], index

    def _begin(self, question: Question, askers: list[Asker], now_ms: float) -> None:
        """Ask all shards."""
        space, name, page, who = question
        admitted_by = self._admitted_by.pop(question)
        try:
            code_hash, aggregate, index = self.find(space, name)
            if code_hash != admitted_by:  # its gate may refuse, and its index may be personal
                raise Unavailable("the space got other code while the question waited", retry_after_ms=20)
            shards = [shard for shard in self._router.map.shards if shard.shard != SYSTEM_SHARD]
            merged: Merged
            if page and not index:
                after = msgspec.json.decode(page, type=str)
                merged = changes = MergedChanges(mark_of(self._cluster_id, space, name), after, shards)
                parts = changes.asked
            else:
                merged = aggregate.page(index, page) if index else aggregate.total()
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
            part.aggregate, part.page, part.code_hash, part.shard_end = name, wanted, code_hash, shard.end
            self._streams.submit_to(number, shard.shard, part, now_ms)

    def _keep(self, number: int, events: list[Reply | Delta], _: float) -> None:
        """Keep the answers of shards for the next `tick`."""
        self._arrived += [(number, event) for event in events]

    def _merge(self, number: int, reply: Reply | Delta, now_ms: float) -> int:
        """Merge the answer of one shard. Returns its size. With the last one, or if one fails, the round is over."""
        asked = self._rounds[number]
        assert isinstance(reply, Reply), "nothing is watched on this stream"
        if reply.failure is None:
            part = _decode_part(reply.payload)
            asked.complete &= part.upgraded
            asked.left_out += part.left_out
            asked.merged.absorb(bytes(part.merged))
            asked.missing -= 1
        if reply.failure is not None or not asked.missing:
            del self._rounds[number]
            self._running.remove(asked.question)
            if asked.question in self._waiting:
                self._next.append(asked.question)
            self._streams.close(number)
            self._answer(asked.askers, b"" if reply.failure else asked.answer(), reply.failure, now_ms)
        return len(reply.payload)


_decode_part = msgspec.json.Decoder(Part).decode
