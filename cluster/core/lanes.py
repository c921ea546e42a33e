"""The three traffic classes between two nodes. Each has its own connection, to avoid head-of-line blocking."""

from __future__ import annotations

import enum


class Lane(enum.IntEnum):
    """A traffic class between two nodes, with its own connection. The values are part of the wire format.

    LIVENESS: heartbeats.
    RAFT: log replication and forwarded operations.
    BULK: snapshots and bundles.
    """

    LIVENESS = 0
    RAFT = 1
    BULK = 2
