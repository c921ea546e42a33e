"""Keeps users out of a restored cluster until its overdue alarms have run, because an alarm can end a user's access.

A restore closes the whole hash space (`ClusterMetadata.closed`). Once an operator has released the alarms, each leader reports
its range as soon as it has caught up. Gateways admit users when no range is left. They wait for all shards, because a policy
can depend on a document in any of them.

Invariant: a cluster only opens, so a gateway with outdated metadata admits nobody too early.
"""

from __future__ import annotations

from typing import Final

import msgspec

from cluster.errors import Unavailable
from cluster.foundation.access import Role
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE, Principal
from cluster.node.core.clients.streams import Streams
from cluster.node.core.context import CoreContext
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.replica import ShardReplica
from cluster.shard.system.held_alarms import Reopen
from cluster.shard.system.program import OPERATOR, REOPEN_CHANNEL

RETRY_MS: Final = 1_000
_OF_OPEN_WATCHES: Final = frozenset((Kind.UNWATCH, Kind.ARGUMENTS, Kind.PRESENT))
_OF_WORKERS: Final = frozenset((Kind.WORK, Kind.ANSWER))


def admits(metadata: ClusterMetadata, operation: Operation) -> bool:
    """Return whether a gateway may pass on a client's operation.

    Workers resume with the release, or the asks of overdue alarms could time out. Leaders withhold the asks that depend on a
    gate. A plain cluster has no roles, so only the authority `node` counts as an operator.
    """
    if not metadata.closed or operation.kind in _OF_OPEN_WATCHES:
        return True
    if operation.kind in _OF_WORKERS and not metadata.held_alarms.unreleased:
        return True
    return metadata.access.allows(Principal.parse(operation.principal), Role.OWNER, operation.space)


def closed_error(metadata: ClusterMetadata) -> Unavailable:
    """Return the error for an operation that `admits` has rejected."""
    # Without `moot`, or the CLI would add the options of the rejected user to the operator's command.
    until = "an operator has run `backup release`" if metadata.held_alarms.unreleased else "its overdue alarms have run"
    return Unavailable(f"this cluster was restored, and serves users once {until}", retry_after_ms=RETRY_MS)


class Reopening:
    """Reports the closed hash ranges whose leaders are on this node and have caught up with their alarms."""

    def __init__(self, context: CoreContext, streams: Streams) -> None:
        self._metadata = context.metadata
        self._replicas = context.replicas
        self._streams = streams
        self._stream = 0
        self._last_id = 0

    def look(self, now_ms: float) -> None:
        """Send a report if there is something to report. Housekeeping calls this in each round, which repeats a lost one."""
        metadata = self._metadata.current
        if not metadata.closed or metadata.held_alarms.unreleased:
            return
        ranges = [each.cache.interval for each in self._replicas.values() if _has_caught_up(each)]
        if not (ranges := [each for each in ranges if metadata.is_closed(each)]):
            return

        self._stream = self._stream or self._streams.open(lambda *_: None)  # the metadata shows the outcome
        self._last_id += 1
        payload = msgspec.json.encode(Reopen(tuple(ranges)))
        report = Operation(self._last_id, Kind.SEND, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), REOPEN_CHANNEL, payload)
        self._streams.submit(self._stream, [report], now_ms)


def _has_caught_up(replica: ShardReplica) -> bool:
    alarms = replica.leader_tasks.alarms
    return replica.serves and alarms is not None and alarms.has_caught_up
