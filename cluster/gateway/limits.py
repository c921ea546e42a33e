"""Bounds of a gateway: how much one connection can make a node hold. A caller beyond a bound gets a typed error.

What a document accepts is bounded elsewhere, by the settings of its space, which all replicas share. A gateway's bounds may
differ between nodes, so they never decide how a command ends.
"""

from __future__ import annotations

from dataclasses import dataclass

from cluster.errors import ConfigurationInvalid
from cluster.session.operations import CREDIT_BYTES_MAX

IDEMPOTENCY_KEY_BYTES_MAX = 64
CLIENT_NAME_BYTES_MAX = 128
PAGE_SIZE_DEFAULT = 100
PAGE_SIZE_MAX = 1000
PAGE_TOKEN_BYTES_MAX = 2048
BURST_BYTES_MAX = 128 * 1024 * 1024
"""A page that opens a hundred documents of 1 MB gets all of them within milliseconds, however fast it reads."""
NUMBER_MAX = 2**53 - 1
"""Largest sequence, epoch or index that is accepted: far above any real one, and exact in the number type of every client."""


@dataclass(frozen=True, slots=True)
class Limits:
    """Bounds of a gateway.

    frame_bytes_max: one received message; enforced by gRPC before anything is decoded. The largest bundle fits into it.
    operations_max: operations in one session frame.
    open_operations_max: operations of one session whose reply was not written yet.
    watches_max: watches of one session.
    payload_bytes_max: one payload.
    watch_credit_bytes: credit of a watch that does not ask for a certain one; watch_credit_bytes_max: the highest credit.
    response_frame_bytes: a session frame takes no further event beyond this (one event may be larger than it).
    outgoing_bytes_pause: with more than this waiting to be written, a session's frames are not read.
    outgoing_bytes_max: with more than this waiting, a session is ended if its reader is slow (`session.TAKEN_PART`), and
        with more than `BURST_BYTES_MAX` in any case.
    write_timeout_ms: a client that takes nothing of a frame for this long ends its session.
    open_timeout_ms: a session must open within this time of its first byte.
    unary_timeout_ms: for a unary call that comes without a deadline.
    users_max: users of one shared stream.
    calls_max: RPCs in progress in the whole gateway, and as many users of shared streams.
    unary_open_max: unary operations waiting for the backend.
    connections_max: connections of clients, of all protocols; further ones are told so.
    sockets_max: WebSockets of the whole gateway.
    ping_ms: a WebSocket of which nothing was heard between two pings is closed.
    grace_ms: a session whose connection was lost stays for so long, and its client may come back.
    principal_streams_max: sessions, watches and workers of one principal that are open, over all protocols.
    principal_operations_per_second, principal_bytes_per_second: of one principal: see `fairness`.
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
                raise ConfigurationInvalid(f"gateway limit {name} must be at least 1, is {getattr(self, name)}")
        if self.payload_bytes_max >= self.frame_bytes_max:
            raise ConfigurationInvalid("gateway limit payload_bytes_max must be below frame_bytes_max")
        if self.outgoing_bytes_pause >= self.outgoing_bytes_max:
            raise ConfigurationInvalid("gateway limit outgoing_bytes_pause must be below outgoing_bytes_max")
