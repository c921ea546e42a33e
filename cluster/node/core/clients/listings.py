"""Page tokens for document listings, which traverse the hash space shard by shard.

    token = part | part ...        part = hash:after

Each part describes a hash range that ends where the next part begins. In that range, all documents up to the key `after` have
been listed. A shard that splits during a listing yields two parts with the same key, so no document is repeated or skipped.

Keys often identify users, and a listing does not consult the gates of individual documents. The document class therefore
declares who may list them. By default, only owners and operators may. In a plain cluster, every client is an operator.
"""

from __future__ import annotations

from dataclasses import dataclass

import msgspec

from cluster.errors import InvalidRequest, PermissionDenied, Unavailable
from cluster.foundation.access import Role
from cluster.foundation.decoding import UNDECODABLE
from cluster.foundation.payloads import Relayed
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Reply
from cluster.foundation.suggestions import moot
from cluster.ids import Principal, ShardId
from cluster.shard.faults.suspension import suspended_error
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import ShardMap
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.scheduling.stateless_gates import StatelessGates

PARTS_MAX = 64
"""The maximum number of parts in a token, which is more than splits can create between two page requests."""


class _Page(msgspec.Struct):
    """One page of a document listing, as encoded by `cluster.shard.reads.listings`."""

    documents: msgspec.Raw
    next_page_token: str
    erased: dict[str, str] | msgspec.UnsetType = msgspec.UNSET


_page_decoder = msgspec.json.Decoder(_Page)


@dataclass(frozen=True, slots=True)
class Listing:
    """The decoded page token of a document listing.

    shard, start, end: the shard to list next, and its hash range according to the local shard map.
    after: the last key that was listed in that range.
    later: the start hash and last listed key of each remaining range in the token.
    foreign: whether the token's range starts in the middle of this shard. This happens if the token is invalid, or if another
    gateway issued it after a split that this node has missed. If this node has missed a split, the shard's leader rejects the
    request and reports the split.
    """

    shard: ShardId
    start: int
    end: int
    after: str
    later: tuple[tuple[int, str], ...]
    foreign: bool = False


def owns_space(metadata: MetadataCache, space: str, caller: str) -> bool:
    """Return whether `caller` is an operator or an owner of a space."""
    access = metadata.current.access
    return not access.secure or access.allows(Principal.parse(caller), Role.OWNER, space)


def check_may_list(metadata: MetadataCache, programs: ProgramCache, gates: StatelessGates, space: str, caller: str) -> None:
    """Raise PermissionDenied unless `caller` may list all keys of a space. Also raises the errors of its code."""
    if owns_space(metadata, space, caller):
        return
    program = programs.get(metadata.space(space).code_hash)
    if metadata.suspends(program):
        raise suspended_error(space)
    if not gates.admits(program.lists_to, space, caller):
        raise PermissionDenied(
            f"only owners and operators may list the documents of {space}; to allow others, add a @read.listing below the "
            "gate of its class. Whoever it admits (every user, with `listing = anyone`) sees all keys. To give full control of "
            f"the space instead, have an operator run: {moot('access grant', caller, f'owner:{space}')}",
            by="listing",
        )


def listing_of(token: bytes, shards: ShardMap) -> Listing:
    """Decode a page token. Raises InvalidRequest."""
    parts = [part.partition(":") for part in token.decode("ascii", "replace").split("|")] if token else [("0", ":", "")]
    starts = [int(start) if start.isdecimal() and len(start) <= 10 else -1 for start, _, _ in parts]
    first = next(reversed(shards.starting_in(0, starts[0] + 1)), None)
    if first is None or len(parts) > PARTS_MAX or starts != sorted(set(starts)) or starts[-1] >= HASH_SPACE:
        raise InvalidRequest("the page token is not valid")
    later = list(zip(starts, [after for _, _, after in parts], strict=True))[1:]
    if first.end < HASH_SPACE and (not later or first.end < later[0][0]):
        later.insert(0, (first.end, parts[0][2]))  # this part spans several shards
    return Listing(first.shard, first.start, first.end, parts[0][2], tuple(later), first.start != starts[0])


def next_page(reply: Reply, listing: Listing) -> Reply:
    """Rewrite a page's token to point to the rest of its shard, or to the next shard."""
    if listing.foreign:
        return Reply(reply.id, failure=failure_of(InvalidRequest("the page token is not valid")))
    try:
        page = _page_decoder.decode(reply.payload)
    except UNDECODABLE:
        reply.failure = failure_of(Unavailable("cannot decode the page from the shard's leader", retry_after_ms=50))
        return reply
    here = [(listing.start, page.next_page_token)] if page.next_page_token else []
    page.next_page_token = "|".join([f"{start}:{after}" for start, after in [*here, *listing.later]])
    reply.payload = Relayed(msgspec.json.encode(page))
    return reply
