"""Writes one log line for each halt of a replica on this node, and for each connection that an exception has failed."""

from __future__ import annotations

import logging

from cluster.core.node_core import NodeCore
from cluster.ids import NodeId, ShardId
from cluster.logs import log_event

_log = logging.getLogger(__name__)


class HaltLog:
    """See `cluster.core.containment.Reporter`."""

    def attach(self, core: NodeCore) -> None:
        """Log the halts of a pump, also those that it found when it opened its replicas. From now on it contains exceptions."""
        core.containment.reporter = self
        for replica in core.replicas.values():
            core.failures.look_at(replica)
        for shard, record in core.lost.items():
            self.halted(shard, record.why, None)

    def halted(self, shard: ShardId, cause: str, error: Exception | None) -> None:
        """Log a halt, with the traceback of an unexpected exception."""
        _log.error(
            "shard %(shard)d has halted on this node: %(why)s; moot status shows the remedy",
            log_event("shard_halted", shard=shard, why=cause),
            exc_info=error,
        )

    def connection_failed(self, peer: NodeId | None, error: Exception) -> None:
        """Log the exception with its traceback."""
        _log.error(
            "an error in Moot has failed the connection to %(peer)s: %(why)s",
            log_event("connection_failed", peer=peer or "a client", why=type(error).__name__),
            exc_info=error,
        )
