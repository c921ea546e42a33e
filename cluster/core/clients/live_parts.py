"""The parts that all shards have of one answer that clients of this node watch.

Each leader is asked once, and answers again when its part is another one (`cluster.shard.reads.live_queries`). For those who
begin
to watch, all shards are asked once more in today's way: these answers have everything that was acknowledged before.

Invariant: only the answer to the last question to a shard counts, and no leader answers with less than was committed before it
was asked. So a part is never replaced by an older one, whoever leads meanwhile.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from cluster.core.clients.aggregates import Question
from cluster.core.clients.streams import Streams
from cluster.documents.runtime import Followed
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.session.operations import Failure, Kind, Operation, Reply
from cluster.shard.reads.totals import Part, mark_of
from cluster.shardmap.map import ShardMap

RETRY_MS: Final = 50.0
"""A shard that refuses is asked again after this time, or when it says."""
POLL_MS: Final = 1_000.0
"""Leaders of 0.2 answer at once, also if nothing has changed. They are asked again after this time."""

_decode_part = msgspec.json.Decoder(Part).decode


@dataclass(slots=True)
class _Shard:
    """What one shard has. read: its part, as `Followed.read` returned it; None before the first answer. complete, left_out: see
    `Found`. mark, term: of that answer.

    asked: the id of the question that it has, 0 for none. ask_ms: when it gets the next one. awaited: whether the round waits
    for it.
    """

    start: int
    end: int
    ask_ms: float
    read: Any = None
    complete: bool = True
    left_out: int = 0
    mark: int = 0
    term: int = 0
    asked: int = 0
    awaited: bool = True


class LiveParts:
    """number: of the stream on which the shards are asked. changed: whether there are other parts than those that are shown."""

    __slots__ = ("_asked", "_code_hash", "_last_id", "_map", "_number", "_question", "_shards", "_streams", "changed")

    def __init__(self, question: Question, number: int, streams: Streams) -> None:
        self._question = question
        self._number = number
        self._streams = streams
        self._shards: dict[ShardId, _Shard] = {}
        self._asked: dict[int, _Shard] = {}
        """By the ids of their questions."""
        self._map: ShardMap | None = None
        self._code_hash = b""
        self._last_id = 0
        self.changed = False

    @property
    def whole(self) -> bool:
        """Whether every shard has answered."""
        return all(shard.read is not None for shard in self._shards.values())

    @property
    def round_runs(self) -> bool:
        """Whether the answers that `begin_round` asked for are not all here."""
        return any(shard.awaited for shard in self._shards.values())

    @property
    def deadline_ms(self) -> float:
        """When `ask` has something to do."""
        return min([shard.ask_ms for shard in self._shards.values()], default=math.inf)

    def fits(self, shards: ShardMap, code_hash: bytes) -> bool:
        """Whether the shards and the code are those for which the parts were made."""
        return self._map is shards and self._code_hash == code_hash

    def reshape(self, shards: ShardMap, code_hash: bytes, now_ms: float) -> None:
        """There are other shards, or there is other code. Parts stay that are what they were."""
        before = self._shards if code_hash == self._code_hash else {}
        self._map, self._code_hash, self._shards = shards, code_hash, {}
        for shard in shards.shards:
            known = before.get(shard.shard)
            if shard.shard == SYSTEM_SHARD:
                continue
            if known is None or (known.start, known.end) != (shard.start, shard.end):
                known = _Shard(shard.start, shard.end, now_ms)
            self._shards[shard.shard] = known
        self._asked = {shard.asked: shard for shard in self._shards.values() if shard.asked}

    def begin_round(self, now_ms: float) -> None:
        """Ask all shards for what they have now."""
        for shard in self._shards.values():
            shard.awaited, shard.ask_ms = True, now_ms

    def ask(self, now_ms: float) -> None:
        """Ask the shards whose time has come."""
        for name, shard in self._shards.items():
            if shard.ask_ms > now_ms:
                continue
            if shard.asked:
                self._streams.withdraw(self._number, shard.asked)
                del self._asked[shard.asked]
            space, aggregate, page, who = self._question
            self._last_id += 1
            shard.asked, shard.ask_ms = self._last_id, math.inf
            self._asked[shard.asked] = shard
            question = Operation(shard.asked, Kind.QUERY, space, "", who)
            question.aggregate, question.page, question.code_hash, question.shard_end = (
                aggregate,
                page,
                self._code_hash,
                shard.end,
            )
            if not shard.awaited:
                question.waits, question.known, question.known_term = 1, shard.mark, shard.term
            self._streams.submit_to(self._number, name, question, now_ms)

    def take(self, reply: Reply, answer: Followed, now_ms: float, next_ms: float) -> Failure | None:
        """Take what a shard has answered. Returns why it has refused. answer: reads its part. next_ms: when it may answer
        again."""
        shard = self._asked.pop(reply.id, None)
        if shard is None:
            return None
        shard.asked = 0
        if reply.failure is not None:
            shard.ask_ms = now_ms + max(RETRY_MS, reply.failure.retry_after_ms)
            return reply.failure
        mark = mark_of(reply.payload)
        if mark != shard.mark or shard.read is None:
            part = _decode_part(reply.payload)
            shard.read, shard.mark = answer.read(bytes(part.merged)), mark
            shard.complete, shard.left_out = part.upgraded, part.left_out
            self.changed = True
        elif not shard.awaited:
            next_ms = now_ms + POLL_MS
        shard.term, shard.awaited, shard.ask_ms = reply.epoch, False, max(now_ms, next_ms)
        return None

    def merge(self, answer: Followed) -> dict[str, Any]:
        """Add all parts to an answer. Returns the rest of what clients get: see `Found`."""
        shards = self._shards.values()
        for shard in shards:
            answer.add(shard.read)
        return {"complete": all(shard.complete for shard in shards), "left_out": sum([shard.left_out for shard in shards])}
