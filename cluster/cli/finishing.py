"""Finishes an upgrade, for `moot node finish-upgrade` and `moot backup release`."""

from __future__ import annotations

from typing import Any, Final

from cluster.cli.cluster_calls import Cluster
from cluster.documents.stored_formats.releases import is_older
from cluster.errors import InvalidRequest

FINISHED: Final = "the upgrade is finished: all code has the rules of this release, and nodes of older releases are refused"
TIMEOUT_MS: Final = 600_000
"""The call compiles and restamps the code of every space in turn."""


def finish(cluster: Cluster, *, only_nodes: bool = False) -> bool:
    """Finish the upgrade to this release, and return whether it was unfinished. Raises InvalidRequest."""
    status = cluster.ask("GetStatus")
    if is_older(status.version):  # it would finish the upgrade to its own release
        raise InvalidRequest(f"an older release is running on {status.node_id}; upgrade all nodes and routers first")

    response: Any = cluster.call(
        lambda client: client.admin("FinishUpgrade", only_nodes=only_nodes), call_timeout_ms=TIMEOUT_MS
    )
    return bool(response.changed)
