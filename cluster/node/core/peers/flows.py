"""The rules for which messages to a peer must stay in order, and which may overtake each other.

Each message belongs to a flow, which is named by a path. Two messages stay in order if one's path begins with the other's.

    ()                               a reset, which ends everything before it
    (LOG, shard)                     Raft, and what a replica has applied
    (CALLS, stream)                  watches, workers and the end of a stream, which refer to its earlier operations
    (CALLS, stream, space, key)      other operations. Unary calls of all clients share one stream.
    (DELTAS,)                        the deltas of watch groups, which any watching stream may be waiting for
    (DELTAS, stream)                 all responses to a watching stream, because a reply must follow the delta that it caused
    (DELTAS, LEASES)                 a lease renewal, which vouches for the earlier deltas of subscribers
    (DELTAS, LEASES, stream)         all responses to a stream of subscribers
    (REPLIES, stream, operation)     a reply to any other stream
    (OTHER,)                         the rest
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from itertools import groupby
from typing import Final, Protocol

from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import NodeId
from cluster.node.core.peers.frames import part_of
from cluster.shard.messages.divergence import AppliedItem, HealedItem
from cluster.shard.messages.leases import LeaseReply
from cluster.shard.messages.ready import (
    AnswerItem,
    CloseItem,
    ForwardItem,
    GrantItem,
    LogShortItem,
    RaftItem,
    RaftLaneItem,
    ResetItem,
    StreamKey,
)

Flow = tuple[Hashable, ...]
LOG: Final = "log"
CALLS: Final = "calls"
DELTAS: Final = "deltas"
LEASES: Final = "leases"
REPLIES: Final = "replies"
OTHER: Final = "other"
_OF_STREAM: Final = frozenset((Kind.WATCH, Kind.UNWATCH, Kind.ARGUMENTS, Kind.PRESENT, Kind.WORK))


class Watchers(Protocol):
    """What this node knows about the streams that it answers. Both properties last until the stream ends."""

    def has_watched(self, stream: StreamKey) -> bool:
        """Whether a stream has opened a watch here."""
        ...

    def has_subscribed(self, stream: StreamKey) -> bool:
        """Whether one of those watches was the subscription of a link or a permit."""
        ...


def split_by_flow(node: NodeId, item: RaftLaneItem, watchers: Watchers) -> Iterator[tuple[Flow, RaftLaneItem]]:
    """Yield the parts of an item for `node`, in order, each with its flow."""
    if isinstance(item, ForwardItem):
        for document, operations in groupby(item.operations, _document_of):
            yield (CALLS, item.stream, *document), part_of(item, list(operations))
    elif isinstance(item, AnswerItem):
        yield from _split_answer(item, (node, item.stream), watchers)
    else:
        yield _flow_of(item), item


def _document_of(operation: Operation) -> Flow:
    if operation.kind in _OF_STREAM or operation.stays:
        return ()
    return operation.space, operation.key


def _split_answer(item: AnswerItem, stream: StreamKey, watchers: Watchers) -> Iterator[tuple[Flow, RaftLaneItem]]:
    if watchers.has_subscribed(stream):
        yield (DELTAS, LEASES, item.stream), item
    elif watchers.has_watched(stream):
        yield (DELTAS, item.stream), item
    elif item.deltas:
        yield (DELTAS,), item
    else:
        for reply in item.replies:
            yield (REPLIES, item.stream, reply.id), AnswerItem(item.stream, [], [reply])


def _flow_of(item: RaftLaneItem) -> Flow:
    if isinstance(item, RaftItem | AppliedItem | HealedItem | LogShortItem):
        return LOG, item.shard
    if isinstance(item, GrantItem | CloseItem):
        return CALLS, item.stream
    if isinstance(item, LeaseReply):
        return DELTAS, LEASES
    if isinstance(item, ResetItem):
        return ()
    return (OTHER,)
