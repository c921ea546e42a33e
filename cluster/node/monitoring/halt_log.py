"""Logs each halt of a replica on this node, and each connection that failed because of an exception."""

from __future__ import annotations

import logging

from cluster.foundation.logs import log_event
from cluster.ids import NodeId, ShardId
from cluster.node.core.node_core import NodeCore

_log = logging.getLogger(__name__)


class HaltLog:
    """A logger of halted replicas and failed connections. Implements `cluster.node.core.containment.Reporter`."""

    def attach(self, core: NodeCore) -> None:
        """Enable exception containment in a node core and log its halts, including those found when it opened its replicas."""
        core.context.containment.reporter = self
        for replica in core.replicas.values():
            core.failures.look_at(replica)
        for shard, record in core.replica_set.registry.lost.items():
            self.report_halt(shard, record.why, None)

    def report_halt(self, shard: ShardId, cause: str, error: Exception | None) -> None:
        """Log a halt, with a traceback if an unexpected exception caused it."""
        _log.error(
            "shard %(shard)d has halted on this node: %(why)s; `moot status` shows the remedy",
            log_event("shard_halted", shard=shard, why=cause),
            exc_info=error,
        )

    def connection_failed(self, peer: NodeId | None, error: Exception) -> None:
        """Log the exception with its traceback."""
        _log.error(
            "the connection to %(peer)s failed because of an internal error: %(why)s",
            log_event("connection_failed", peer=peer or "a client", why=type(error).__name__),
            exc_info=error,
        )
