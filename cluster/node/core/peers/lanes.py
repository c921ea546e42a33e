"""The three traffic classes between two nodes. Each has its own connection, to avoid head-of-line blocking."""

from __future__ import annotations

import enum
from typing import Final

FRAME_BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum frame size. A header with a larger length closes the connection before any memory is allocated."""


class Lane(enum.IntEnum):
    """A traffic class between two nodes, with its own connection. The values are part of the wire format.

    LIVENESS: heartbeats.
    RAFT: log replication and forwarded operations, which take turns on it (`cluster.node.core.peers.send_queues`).
    BULK: snapshots and bundles.
    """

    LIVENESS = 0
    RAFT = 1
    BULK = 2
