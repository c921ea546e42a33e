"""A named limit on each resource that a peer can consume. Exceeding a limit resets the stream or closes the connection."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from typing import Final

BACKLOG: Final = 1024
"""The listen backlog: how many connections may wait to be accepted."""


@dataclass(frozen=True, slots=True)
class Http2Limits:
    """The resource limits and timeouts of one HTTP/2 connection.

    streams_max: concurrent streams. Further streams get REFUSED_STREAM, and clients can safely retry them.
    frame_bytes_max: the payload of one received frame.
    header_block_bytes_max: one compressed header block, across all its frames.
    continuations_max: the CONTINUATION frames of one header block.
    header_list_bytes_max: the decoded headers of one request, as RFC 9113 section 6.5.2 counts them. It fits the largest
        token and 8 KiB of other headers.
    stream_window_bytes: the initial flow-control window of a stream.
    unread_bytes_max: received data that the application has not read, across all streams. The stream that exceeds it is reset.
    unsent_bytes_max: data that is blocked by flow control or the socket. Above it, the connection is closed.
    stall_ms: a connection with queued data is closed if the peer reads nothing for this long.
    handshake_ms: the time from the first byte until the peer's first SETTINGS frame.
    silence_ms: at the server's connection limit, a connection that has sent nothing for this long is closed to admit a new one.

    Two limits protect against floods, and are counted per `interval_ms`:
    resets_max: streams that the peer opened and reset, or that were refused or malformed.
    idle_frames_max: frames that make no progress: SETTINGS, PRIORITY, unknown types, empty DATA, late frames for a stream that
        the server has closed, and tiny window updates.

    Keepalive is enforced as in gRPC's own servers. A peer earns a strike if it pings twice within `ping_interval_min_ms` and
    the server has sent it nothing in between. After more than `ping_strikes_max` strikes, the peer gets GOAWAY with
    `too_many_pings`. The server pings a silent peer after `keepalive_ms`, and closes the connection if nothing arrives within
    `keepalive_timeout_ms`. These two timeouts are short, because a document considers a hung viewer to be connected until both
    have expired. A peer that is still reading earlier output gets more time to answer the ping. If all calls of a connection
    expect silence, as those of devices do, the ping waits for `rest_ms` instead, or until the server has sent a message.
    """

    streams_max: int = 1024
    frame_bytes_max: int = 64 * 1024
    header_block_bytes_max: int = 32 * 1024
    continuations_max: int = 16
    header_list_bytes_max: int = 24 * 1024
    stream_window_bytes: int = 1024 * 1024
    unread_bytes_max: int = 64 * 1024 * 1024
    unsent_bytes_max: int = 64 * 1024 * 1024
    stall_ms: int = 60_000
    handshake_ms: int = 10_000
    silence_ms: int = 1_000
    interval_ms: int = 10_000
    resets_max: int = 2_000
    idle_frames_max: int = 2_000
    ping_interval_min_ms: int = 5_000
    ping_strikes_max: int = 2
    keepalive_ms: int = 5_000
    keepalive_timeout_ms: int = 6_000
    rest_ms: int = 60_000


OF_CLIENTS: Final = Http2Limits(
    unread_bytes_max=256 * 1024 * 1024,
    unsent_bytes_max=sys.maxsize,
    resets_max=50_000,
    idle_frames_max=50_000,
    ping_interval_min_ms=10,
    ping_strikes_max=1_000,
    keepalive_ms=8_000,
    keepalive_timeout_ms=5_000,
)
"""The limits for the client end of a connection. They are looser, because unsent data is the application's own, and resets and
most late frames belong to the client's own calls. Some servers also ping frequently to measure the bandwidth-delay product.

A hung gateway is detected after `keepalive_ms + keepalive_timeout_ms`. Nodes reject clients that ping more often than every 5
s.
"""
