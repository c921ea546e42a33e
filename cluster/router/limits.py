"""A gateway's resource limits, which bound the memory that a connection can use. Exceeding one returns a typed error.

What a document accepts is limited separately by the settings of its space, which all replicas share. Gateway limits may differ
between nodes, so they never affect the outcome of a command.
"""

from __future__ import annotations

from dataclasses import dataclass

from cluster.errors import ConfigurationInvalid, Overloaded
from cluster.foundation.session.operations import CREDIT_BYTES_MAX

CROWDED_RETRY_MS = 1_000
IDEMPOTENCY_KEY_BYTES_MAX = 64
CLIENT_NAME_BYTES_MAX = 128
PAGE_SIZE_DEFAULT = 100
PAGE_SIZE_MAX = 1000
PAGE_TOKEN_BYTES_MAX = 2048
BURST_BYTES_MAX = 128 * 1024 * 1024
"""The hard limit on a session's queued output.

Opening a hundred 1 MB documents queues them all, however fast the client reads.
"""
NUMBER_MAX = 2**53 - 1
"""The largest accepted sequence number, epoch or index. It is far above any real value, and exact in JavaScript."""


@dataclass(frozen=True, slots=True)
class Limits:
    """The resource limits and timeouts of a gateway.

    frame_bytes_max: the size of one received gRPC message, enforced before decoding. The largest allowed bundle fits into this
    size.
    operations_max: the operations in one session frame.
    open_operations_max: the operations of one session whose replies have not been written yet.
    watches_max: the watches of one session.
    payload_bytes_max: the size of one payload.
    watch_credit_bytes, watch_credit_bytes_max: the default and the maximum flow-control credit of a watch.
    response_frame_bytes: the target size of a response frame. A single event may exceed it.
    outgoing_bytes_pause: above this much queued output, the gateway stops reading a session's frames.
    outgoing_bytes_max: above this much queued output, a session is ended if its client reads slowly (`session.TAKEN_PART`).
        Above `BURST_BYTES_MAX`, the session is ended regardless of how fast its client reads.
    write_timeout_ms: a session is ended if its client reads no part of a frame for this long.
    open_timeout_ms: a session must open within this time of its first byte.
    unary_timeout_ms: the timeout of a unary call that has no deadline.
    users_max: the users whose sessions share one gRPC stream.
    calls_max: the concurrent RPCs of the whole gateway. Separately, the total number of users on all shared streams must not
        exceed this value.
    unary_open_max: the unary operations that await a reply from the backend.
    unary_bytes_max: the payloads of the unary operations in progress, which the gateway retains for retries.
    connections_max: the client connections across all protocols. Further ones get an error.
    sockets_max: the WebSockets of the whole gateway.
    ping_ms: the WebSocket ping interval. A WebSocket that stays silent for one interval is closed.
    grace_ms: how long a session can be resumed after its connection is lost.
    principal_streams_max: the open sessions, watches and workers of one principal, across all protocols.
    principal_operations_per_second, principal_bytes_per_second: the rate limits of one principal (see `fairness`).
    """

    frame_bytes_max: int = 8 * 1024 * 1024 + 64 * 1024
    operations_max: int = 4096
    open_operations_max: int = 16384
    watches_max: int = 1024
    payload_bytes_max: int = 1024 * 1024
    watch_credit_bytes: int = 256 * 1024
    watch_credit_bytes_max: int = CREDIT_BYTES_MAX
    response_frame_bytes: int = 1024 * 1024
    outgoing_bytes_pause: int = 2 * 1024 * 1024
    outgoing_bytes_max: int = 32 * 1024 * 1024
    write_timeout_ms: int = 30_000
    open_timeout_ms: int = 10_000
    unary_timeout_ms: int = 30_000
    users_max: int = 1024
    calls_max: int = 10_000
    unary_open_max: int = 16384
    unary_bytes_max: int = 64 * 1024 * 1024
    connections_max: int = 16384
    sockets_max: int = 16384
    ping_ms: int = 20_000
    grace_ms: int = 5_000
    principal_streams_max: int = 1024
    principal_operations_per_second: int = 1 << 30
    principal_bytes_per_second: int = 1 << 40

    def __post_init__(self) -> None:
        for name in self.__slots__:
            if getattr(self, name) < 1:
                raise ConfigurationInvalid(f"gateway limit {name} must be at least 1, got {getattr(self, name)}")
        if self.payload_bytes_max >= self.frame_bytes_max:
            raise ConfigurationInvalid("gateway limit payload_bytes_max must be below frame_bytes_max")
        if self.outgoing_bytes_pause >= self.outgoing_bytes_max:
            raise ConfigurationInvalid("gateway limit outgoing_bytes_pause must be below outgoing_bytes_max")


def too_many_incomplete_requests() -> Overloaded:
    """The error for a request that exceeds the budget for incomplete requests."""
    return Overloaded(
        "too many incomplete requests: complete some of them, or authenticate with a token",
        retry_after_ms=CROWDED_RETRY_MS,
        bound="unfinished_requests",
    )
