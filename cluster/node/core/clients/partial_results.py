"""Collects the partial results of one live query from all shards.

Each leader is long-polled: it responds when its partial result changes (`cluster.shard.reads.live_queries`). When a new viewer
joins, all shards are also queried for an immediate response, which includes every write that was acknowledged before.

Invariant: only the response to the latest request to a shard counts, and that response includes everything committed before the
request. A partial result is therefore never replaced by an older one, even across leader changes.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from cluster.documents.runtime import LiveResult
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.core.clients.aggregates import QueryKey, pieces_of
from cluster.node.core.clients.streams import Streams
from cluster.shard.map.map import ShardMap
from cluster.shard.reads.totals import PartialResult, mark_of

RETRY_MS: Final = 50.0
"""The minimum delay before retrying a shard that rejected a request. The rejection may specify a longer one."""

_decode_part = msgspec.json.Decoder(PartialResult).decode


@dataclass(slots=True)
class _Shard:
    """One shard's latest partial result for a live query, and the state of the request for its next one.

    read: the pieces of the partial result, each with its size and as decoded by `LiveResult.read`. Empty at first.
    complete, left_out: see `Found`.
    mark, term: a fingerprint of the latest response, and the term of the leader that sent it.
    asked: the ID of the outstanding request, or 0.
    ask_ms: when to send the next request.
    awaited: whether the current round, which requests a fresh result from every shard, is still waiting for this shard.
    """

    start: int
    end: int
    ask_ms: float
    read: Sequence[tuple[int, Any]] = ()
    complete: bool = True
    left_out: int = 0
    mark: int = 0
    term: int = 0
    asked: int = 0
    awaited: bool = True


class PartialResults:
    """The per-shard partial results of one live query, kept up to date by long-polling the shard leaders.

    number: the number of the internal stream that carries the requests.
    changed: whether any partial result differs from what was last published.
    merged, unmerged: the result of the latest `merge`, and the pieces that it still lacks.
    """

    __slots__ = (
        "_asked",
        "_code_hash",
        "_last_id",
        "_map",
        "_number",
        "_question",
        "_shards",
        "_streams",
        "changed",
        "merged",
        "unmerged",
    )

    def __init__(self, question: QueryKey, number: int, streams: Streams) -> None:
        self._question = question
        self._number = number
        self._streams = streams
        self._shards: dict[ShardId, _Shard] = {}
        self._asked: dict[int, _Shard] = {}
        """The shards with an outstanding request, by request ID."""
        self._map: ShardMap | None = None
        self._code_hash = b""
        self._last_id = 0
        self.changed = False
        self.merged: LiveResult | None = None
        self.unmerged: list[tuple[int, Any]] = []

    @property
    def whole(self) -> bool:
        """Whether every shard has returned a partial result."""
        return all(shard.read for shard in self._shards.values())

    @property
    def round_runs(self) -> bool:
        """Whether any response that `begin_round` requested is still outstanding."""
        return any(shard.awaited for shard in self._shards.values())

    @property
    def deadline_ms(self) -> float:
        """When `ask` next has a request to send."""
        return min([shard.ask_ms for shard in self._shards.values()], default=math.inf)

    def fits(self, shards: ShardMap, code_hash: bytes) -> bool:
        """Return whether the partial results are for this shard map and this code."""
        return self._map is shards and self._code_hash == code_hash

    def reshape(self, shards: ShardMap, code_hash: bytes, now_ms: float) -> None:
        """Adapt to a new shard map or new code, keeping the partial results that remain valid."""
        before = self._shards if code_hash == self._code_hash else {}
        self._map = shards
        self._code_hash = code_hash
        self._shards = {}
        self.unmerged = []
        for shard in shards.shards:
            known = before.get(shard.shard)
            if shard.shard == SYSTEM_SHARD:
                continue
            if known is None or (known.start, known.end) != (shard.start, shard.end):
                known = _Shard(shard.start, shard.end, now_ms)
            self._shards[shard.shard] = known
        self._asked = {shard.asked: shard for shard in self._shards.values() if shard.asked}

    def begin_round(self, now_ms: float) -> None:
        """Schedule a request for the current partial result of every shard."""
        for shard in self._shards.values():
            shard.awaited = True
            shard.ask_ms = now_ms

    def ask(self, now_ms: float) -> None:
        """Send the requests that are due."""
        for name, shard in self._shards.items():
            if shard.ask_ms > now_ms:
                continue
            if shard.asked:
                self._streams.withdraw(self._number, shard.asked)
                del self._asked[shard.asked]
            space, aggregate, page, who, *_ = self._question
            self._last_id += 1
            shard.asked = self._last_id
            shard.ask_ms = math.inf
            self._asked[shard.asked] = shard
            question = Operation(shard.asked, Kind.QUERY, space, "", who)
            question.aggregate = aggregate
            question.page = page
            question.code_hash = self._code_hash
            question.shard_end = shard.end
            if not shard.awaited:
                question.waits = 1
                question.known = shard.mark
                question.known_term = shard.term
            self._streams.submit_to(self._number, name, question, now_ms)

    def take(self, reply: Reply, answer: LiveResult, now_ms: float, next_ms: float) -> Failure | None:
        """Process a shard's response. Returns the failure if the shard rejected the request.

        answer: decodes the partial result.
        next_ms: the earliest time for the next request to this shard.
        """
        assert not self.unmerged, "a merge sees one state of the partial results"
        shard = self._asked.pop(reply.id, None)
        if shard is None:
            return None

        shard.asked = 0
        if reply.failure is not None:
            shard.ask_ms = now_ms + max(RETRY_MS, reply.failure.retry_after_ms)
            return reply.failure

        mark = mark_of(reply.payload)
        if mark != shard.mark or not shard.read:
            part = _decode_part(reply.payload)
            shard.read = [(len(piece), answer.read(piece)) for piece in pieces_of(answer, bytes(part.merged))]
            shard.mark = mark
            shard.complete = part.upgraded
            shard.left_out = part.left_out
            self.changed = True
        shard.term = reply.epoch
        shard.awaited = False
        shard.ask_ms = max(now_ms, next_ms)
        return None

    def merge(self, empty: LiveResult, bytes_max: int) -> int:
        """Begin or continue to merge the partial results, until a piece reaches `bytes_max`. Return the cost."""
        if self.merged is None or not self.unmerged:
            self.merged = empty
            self.unmerged = [piece for shard in self._shards.values() for piece in shard.read]
        cost = 0
        while self.unmerged and (not cost or cost < bytes_max):
            size, piece = self.unmerged.pop()
            self.merged.add(piece)
            cost += size
        return cost

    def about(self, hides_count: bool) -> dict[str, Any]:
        """Return the fields of the response that `merged` lacks (see `Found`)."""
        shards = self._shards.values()
        left_out = sum([shard.left_out for shard in shards])
        if hides_count:
            left_out = min(left_out, 1)
        return {"complete": all(shard.complete for shard in shards), "left_out": left_out}
