"""Builds the node core of a router, which has no replica and keeps the cluster metadata and code in memory."""

from __future__ import annotations

import os
import random

from cluster.documents.quarantine import Read
from cluster.documents.runaways import Runaway
from cluster.documents.runtime import Loader
from cluster.foundation.config import NodeConfig
from cluster.ids import NodeId
from cluster.node.core import node_metadata
from cluster.node.core.assembly import CoreDependencies, open_core
from cluster.node.core.config import CoreConfig
from cluster.node.core.node_core import NodeCore
from cluster.node.loop import monotonic_ms
from cluster.node.membership.join_client import JoinResponse
from cluster.node.watchdogs.stuck_reads import log_interrupted
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.failures import OnFailure
from cluster.shard.storage.engine import Engine


class NoCrashRecord:
    """The `RunningMarker` and `quarantine.Host` of a process that has no disk on which to record what it is running."""

    def note(self, shard: int, index: int, offset: int, command: LogCommand) -> None:
        raise AssertionError("a router runs no commands")

    def clear(self) -> None:
        """See RunningMarker."""

    def suspected_offset(self, shard: int, index: int) -> int | None:
        return None

    def now_ms(self) -> float:
        return monotonic_ms()

    def begin(self, read: Read) -> None:
        """See quarantine.Host."""

    def end(self) -> None:
        """See quarantine.Host."""

    def report(self, read: Read, runaway: Runaway, pause_ms: float) -> None:
        log_interrupted(read, runaway, pause_ms)


def build_core(
    config: NodeConfig, node: NodeId, found: JoinResponse, engine: Engine, loader: Loader, on_failure: OnFailure
) -> NodeCore:
    """Build the core on an empty engine, from the metadata that a member has sent."""
    node_metadata.begin_joined(engine, os.urandom(node_metadata.STORE_BYTES), found.encoded)
    core = open_core(
        CoreDependencies(
            node=node,
            engine=engine,
            generation=1,
            first_nodes=[],
            shard_count=config.shard_count,
            replication_factor=config.replication_factor,
            loader=loader,
            marker=NoCrashRecord(),
            on_failure=on_failure,
            clock=monotonic_ms,
            entropy=os.urandom,
            random=random.Random(),
            cache_bytes_max=config.cache_bytes_max,
            core=CoreConfig(config.heartbeat_interval_ms, config.election_timeout_ms),
            cluster_id=found.cluster_id,
        )
    )
    # Public pages need the current code, and the background prefetch takes one heartbeat round per bundle.
    core.programs.missing.update(code for space in found.metadata.spaces for code in space.served_codes)
    return core
