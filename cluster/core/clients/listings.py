"""A listing goes through the key-hash space from shard to shard: the page token of a client says where it goes on, and behind
which document.

    token = part | part ...        part = hash:after

A part begins at a key hash and ends where the next one begins: of the documents there, all up to the key `after` were listed. A
shard that is divided in the middle of a listing leaves two parts that stand at the same key, so nothing is listed twice, and
nothing is left out.

Keys are often names of people, and the gates of the documents are not asked. So their class says who may list them. Unless it
does, only owners and operators may. In a plain cluster everybody is an operator.
"""

from __future__ import annotations

from dataclasses import dataclass

import msgspec

from cluster.access import Role
from cluster.decoding import UNDECODABLE
from cluster.errors import InvalidRequest, PermissionDenied, Unavailable
from cluster.ids import Principal, ShardId
from cluster.payloads import Relayed
from cluster.session.failures import failure_of
from cluster.session.operations import Reply
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.program_cache import ProgramCache
from cluster.shardmap.hashing import HASH_SPACE
from cluster.shardmap.map import ShardMap

PARTS_MAX = 64
"""More than splits can leave behind while somebody turns a page."""


class _Page(msgspec.Struct):
    """A page of a listing, as `cluster.shard.reads.reader` makes it."""

    documents: msgspec.Raw
    next_page_token: str


_page_decoder = msgspec.json.Decoder(_Page)


@dataclass(frozen=True, slots=True)
class Listing:
    """Where a listing stands: the shard whose turn it is, its interval as far as is known here, the key that was listed last in
    it, and the parts behind it.

    foreign: the token begins inside this shard. Either its gateway knew of a split, and the leader refuses and tells of it; or
    it is no token.
    """

    shard: ShardId
    start: int
    end: int
    after: str
    later: tuple[tuple[int, str], ...]
    foreign: bool = False


def check_may_list(metadata: MetadataCache, programs: ProgramCache, space: str, caller: str) -> None:
    """Raises PermissionDenied unless a caller may know the keys of all documents of a space. Raises UnknownSpace or
    CodeMissing.
    """
    access, who = metadata.current.access, Principal.parse(caller)
    if not access.secure or access.allows(who, Role.OWNER, space):
        return
    if not programs.get(metadata.space(space).code_hash).lists_to(who):
        raise PermissionDenied(
            f"the documents of {space} are listed for its owners and operators only. Its class lets others list them with "
            f"`listing = anyone` or a @read.listing below the gate; or an operator: moot access grant {caller} owner:{space}",
            by="listing",
        )


def listing_of(token: bytes, shards: ShardMap) -> Listing:
    """Where a listing goes on. Raises InvalidRequest."""
    parts = [part.partition(":") for part in token.decode("ascii", "replace").split("|")] if token else [("0", ":", "")]
    starts = [int(start) if start.isdecimal() and len(start) <= 10 else -1 for start, _, _ in parts]
    first = next(reversed(shards.starting_in(0, starts[0] + 1)), None)
    if first is None or len(parts) > PARTS_MAX or starts != sorted(set(starts)) or starts[-1] >= HASH_SPACE:
        raise InvalidRequest("the page token is not one of ours")
    later = list(zip(starts, [after for _, _, after in parts], strict=True))[1:]
    if first.end < HASH_SPACE and (not later or first.end < later[0][0]):
        later.insert(0, (first.end, parts[0][2]))  # this part has more shards than one
    return Listing(first.shard, first.start, first.end, parts[0][2], tuple(later), first.start != starts[0])


def next_page(reply: Reply, listing: Listing) -> Reply:
    """Point the token of a page at the rest of its shard, or behind it."""
    if listing.foreign:
        return Reply(reply.id, failure=failure_of(InvalidRequest("the page token is not one of ours")))
    try:
        page = _page_decoder.decode(reply.payload)
    except UNDECODABLE:
        reply.failure = failure_of(Unavailable("the shard's leader sent a page that cannot be read", retry_after_ms=50))
        return reply
    here = [(listing.start, page.next_page_token)] if page.next_page_token else []
    page.next_page_token = "|".join([f"{start}:{after}" for start, after in [*here, *listing.later]])
    reply.payload = Relayed(msgspec.json.encode(page))
    return reply
