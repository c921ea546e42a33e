"""Follows what all documents give to an aggregate: asks each shard for what comes behind its cursor, and merges the answers.

Whoever follows holds all cursors, in a token, and nodes remember nothing. A cursor belongs to an interval of key hashes. So a
token stays valid when shards move or are split: both parts of a shard go on from its cursor.
"""

from __future__ import annotations

import base64
from bisect import bisect_left
from collections.abc import Sequence
from hashlib import blake2b
from typing import Any, Final

import msgspec
from msgspec import Raw, Struct

from cluster.decoding import UNDECODABLE
from cluster.errors import InvalidRequest
from cluster.shard.reads.changes import Cursor, NextChanges
from cluster.shardmap.hashing import HASH_SPACE
from cluster.shardmap.map import Shard

SHARDS_AT_ONCE = 64
"""Shards that are asked together. Each answers with some 32 KiB."""
TOKEN_BYTES_MAX: Final = 1 << 20


class Token(Struct, frozen=True, array_like=True):
    """How far somebody has followed an aggregate.

    mark: of which aggregate, and of which cluster. begin: the hash from which shards are asked next. more: whether a shard
    before it has more. cursors: each with the end of its interval. Together they cover all hashes.
    """

    mark: bytes
    begin: int
    more: bool
    cursors: tuple[tuple[int, Cursor], ...]


class MergedChanges:
    """The next changes behind a token. See runtime.Merged. asked: the shards that have them, each with what it is asked."""

    def __init__(self, mark: bytes, after: str, shards: Sequence[Shard]) -> None:
        """shards: all of the map, in order. Raises InvalidRequest for a token of something else."""
        token = _parsed(after, mark) if after else Token(mark, 0, False, ((HASH_SPACE, Cursor()),))
        ends = [end for end, _ in token.cursors]
        self._mark = mark
        # The cursors of both parts of a shard stay also if this node has not heard of its split yet.
        self._cursors = {shard.end: token.cursors[bisect_left(ends, shard.end)][1] for shard in shards} | dict(token.cursors)
        behind = [shard for shard in shards if shard.start >= token.begin] or shards
        asked = behind[:SHARDS_AT_ONCE]
        self._next = asked[-1].end % HASH_SPACE
        self.asked = [(shard, msgspec.json.encode(self._cursors[shard.end])) for shard in asked]
        self._changes: list[Raw] = []
        self._more = token.more

    def absorb(self, part: bytes) -> None:
        """See runtime.Merged."""
        found = _decode_part(part)
        self._cursors[found.end] = found.cursor
        self._changes += found.changes
        self._more |= found.more

    def result(self) -> dict[str, Any]:
        """See runtime.Merged."""
        more_before = self._more and self._next != 0
        packed = msgspec.msgpack.encode(Token(self._mark, self._next, more_before, tuple(sorted(self._cursors.items()))))
        after = base64.urlsafe_b64encode(packed).decode().rstrip("=")
        return {"changes": self._changes, "after": after, "more": self._more or self._next != 0}


def mark_of(cluster_id: bytes, space: str, aggregate: str) -> bytes:
    """What is in all tokens for this aggregate."""
    return blake2b(msgspec.json.encode([cluster_id, space, aggregate]), digest_size=6).digest()


def _parsed(after: str, mark: bytes) -> Token:
    if len(after) <= TOKEN_BYTES_MAX:
        try:
            token = _decode_token(base64.urlsafe_b64decode(f"{after}=="))
        except (ValueError, *UNDECODABLE):
            raise InvalidRequest("`after` is no token of a feed") from None
        if token.mark != mark:
            raise InvalidRequest("`after` is of another aggregate, or of another cluster")
        ends = [end for end, _ in token.cursors]
        if ends == sorted(ends) and ends[-1:] == [HASH_SPACE]:
            return token
    raise InvalidRequest("`after` is no token of a feed")


_decode_token: Final = msgspec.msgpack.Decoder(Token).decode
_decode_part: Final = msgspec.json.Decoder(NextChanges).decode
