"""Feeds: queries each shard for the changes to an aggregate after that shard's cursor, and merges the results.

The consumer holds all cursors in a token, so nodes keep no state. A cursor belongs to a hash range, so a token stays valid when
shards move or split: both halves of a split shard resume from its cursor.

A *pass* is a series of requests that visits every shard once. The consumer may have paused anywhere in it, so the request that
could end it queries the earlier shards again.

Invariant: `more` is false only if one request has read every shard to its end. The feed has then delivered every change that
was acknowledged before that request.
"""

from __future__ import annotations

import base64
from bisect import bisect_left
from collections.abc import Sequence
from hashlib import blake2b
from typing import Any, Final

import msgspec
from msgspec import Raw, Struct

from cluster.errors import InvalidRequest
from cluster.foundation.decoding import UNDECODABLE
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Shard
from cluster.shard.reads.changes import ChangePage, Cursor

SHARDS_AT_ONCE = 64
"""The number of shards by which one request advances a pass. Each returns about 32 KiB."""
REVISITED_BYTES_MAX: Final = 1 << 20
"""The size of the changes that a response takes from the earlier shards of its pass. The rest waits for the next pass."""
TOKEN_BYTES_MAX: Final = 1 << 20


class Token(Struct, frozen=True, array_like=True):
    """A consumer's position in a feed, which the consumer passes back to resume.

    mark: identifies the aggregate and the cluster.
    begin: the key hash at which the next request starts. Each request visits the shards in hash order.
    more: whether a shard that comes before `begin` has more changes to deliver.
    cursors: for each hash range, the end of the range and the consumer's position in the range's changes. Together, the ranges
    cover the whole hash space.
    """

    mark: bytes
    begin: int
    more: bool
    cursors: tuple[tuple[int, Cursor], ...]


class MergedChanges:
    """An accumulator that builds one page of a feed from the changes that the shards return. It implements
    `runtime.MergedResult`.

    asked: the shards to query, each with its encoded cursor.
    """

    def __init__(self, mark: bytes, after: str, shards: Sequence[Shard]) -> None:
        """`shards` lists all data shards in hash order. Raises InvalidRequest if `after` is not a token of this feed."""
        token = _parse_token(after, mark) if after else Token(mark, 0, False, ((HASH_SPACE, Cursor()),))
        ends = [end for end, _ in token.cursors]
        self._mark = mark
        # Keep the cursors of both halves of a split, even if this node does not know of the split yet.
        self._cursors = {shard.end: token.cursors[bisect_left(ends, shard.end)][1] for shard in shards} | dict(token.cursors)
        behind = [shard for shard in shards if shard.end > token.begin] or shards
        asked = behind[:SHARDS_AT_ONCE]
        self._next = asked[-1].end % HASH_SPACE
        self._begin = asked[0].start
        self._room_bytes = REVISITED_BYTES_MAX
        if not self._next and not token.more:
            asked = list(shards)
        self.asked = [(shard, msgspec.json.encode(self._cursors[shard.end])) for shard in asked]
        self._changes: list[Raw] = []
        self._more = token.more

    def absorb(self, part: bytes) -> None:
        """Merge one shard's changes and advance its cursor."""
        found = _decode_part(part)
        if found.end <= self._begin:
            self._room_bytes -= sum(map(len, found.changes))
            if self._room_bytes < 0:
                self._more = True
                return

        self._cursors[found.end] = found.cursor
        self._changes += found.changes
        self._more |= found.more

    def result(self) -> dict[str, Any]:
        """Return the merged changes and the next token."""
        more_before = self._more and self._next != 0
        packed = msgspec.msgpack.encode(Token(self._mark, self._next, more_before, tuple(sorted(self._cursors.items()))))
        after = base64.urlsafe_b64encode(packed).decode().rstrip("=")
        return {"changes": self._changes, "after": after, "more": self._more or self._next != 0}


def mark_of(cluster_id: bytes, space: str, aggregate: str) -> bytes:
    """Return the fingerprint that ties a feed token to one aggregate and cluster."""
    return blake2b(msgspec.json.encode([cluster_id, space, aggregate]), digest_size=6).digest()


def _parse_token(after: str, mark: bytes) -> Token:
    if len(after) <= TOKEN_BYTES_MAX:
        try:
            token = _decode_token(base64.urlsafe_b64decode(f"{after}=="))
        except (ValueError, *UNDECODABLE):
            raise InvalidRequest("`after` is not a valid feed token") from None
        if token.mark != mark:
            raise InvalidRequest("`after` belongs to another aggregate or another cluster")
        ends = [end for end, _ in token.cursors]
        if ends == sorted(ends) and ends[-1:] == [HASH_SPACE]:
            return token
    raise InvalidRequest("`after` is not a valid feed token")


_decode_token: Final = msgspec.msgpack.Decoder(Token).decode
_decode_part: Final = msgspec.json.Decoder(ChangePage).decode
