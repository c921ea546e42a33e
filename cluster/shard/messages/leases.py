"""The messages that renew the leases of links and permits (`cluster.node.core.clients.leases`).

They share a connection with the deltas of those subscriptions, so a reply arrives after every delta that it vouches for.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from cluster.ids import ShardId

LEASES_PROTOCOL_VERSION: Final = 9


class LeaseRequest(Struct, frozen=True, array_like=True, tag=90):
    """A node's request to renew its subscriptions to the documents of these shards.

    generation, sent_ms: the sender's process and its clock, which the reply repeats.
    """

    generation: int
    sent_ms: float
    shards: list[ShardId]


class Renewal(Struct, frozen=True, array_like=True):
    """A leader's statement of how current one node's subscriptions to its shard are. Ages are in milliseconds.

    quorum_age: the time since a quorum last confirmed its leadership. No other leader had acknowledged a write by then.
    backlog_age: the time since the oldest change that it has yet to send to a subscriber that is not in `lagging`.
    lagging: the stream and watch of each subscriber that has waited for longer, with the age of its oldest change.
    """

    shard: ShardId
    quorum_age: int
    backlog_age: int
    lagging: list[tuple[int, int, int]]


class LeaseReply(Struct, frozen=True, array_like=True, tag=91):
    """The response to a `LeaseRequest`. It omits the shards that its sender does not lead."""

    generation: int
    sent_ms: float
    renewals: list[Renewal]


LeaseItem = LeaseRequest | LeaseReply
