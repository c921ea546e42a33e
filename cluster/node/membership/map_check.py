"""Detects that the nodes of a cluster have different shard maps, so that a document can exist twice.

Releases before 0.8 let initial nodes with different settings create such a cluster. Its nodes keep serving, because they have
the only copies of its data.

Two facts reveal it. Peers compare their initial settings at every handshake. And a split keeps the start of a shard's range, so
every replica agrees with the map on that start, however far behind either is.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping

from cluster.foundation.humanize import numbers
from cluster.foundation.logs import log_event
from cluster.ids import NodeId, ShardId
from cluster.node.core.node_core import NodeCore

_log = logging.getLogger(__name__)


def find_misaligned(core: NodeCore) -> list[ShardId]:
    """Return the shards whose local replica owns other keys than the cluster's shard map says."""
    state = core.metadata.current.shard_map
    if state is None:
        return []

    misaligned = []
    for known in state.shards:
        replica = core.replicas.get(known.shard)
        if replica is not None and replica.shard.start != known.start:
            misaligned.append(known.shard)
    return sorted(misaligned)


class MapCheck:
    """One node's evidence that the cluster has more than one shard map.

    differences: returns the initial settings in which each connected peer differs from this node.
    """

    def __init__(self, core: NodeCore, differences: Callable[[], Mapping[NodeId, str]]) -> None:
        self._core = core
        self._differences = differences
        self._logged: list[str] = []

    def find_conflicts(self) -> list[str]:
        """Describe the evidence, and log it if it has changed."""
        conflicts = [text for _, text in sorted(self._differences().items())]
        if misaligned := find_misaligned(self._core):
            conflicts.append(f"{self._core.node} disagrees with the cluster's map on the keys of {numbers(misaligned)}")
        if conflicts and conflicts != self._logged:
            _log.error(
                "the nodes have different shard maps, so documents can exist twice: %(why)s; run `moot status`",
                log_event("shard_maps_differ", why="; ".join(conflicts)),
            )
        self._logged = conflicts
        return conflicts
