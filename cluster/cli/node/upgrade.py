"""The command that finalizes a rolling upgrade."""

from __future__ import annotations

from cluster.cli.cluster_calls import Cluster
from cluster.cli.output import changing, if_json, say


@changing("moot nodes")
def finish_upgrade(cluster: Cluster) -> None:
    """Finalize a rolling upgrade after all nodes and routers run this release.

    The cluster switches to this release's behavior and rejects nodes of older releases, so you can no longer downgrade. The
    first deployment in this release's edition also finalizes the upgrade.

    Exit codes: 0 success. 3 no node is reachable. 4 a node or router runs an older release, or a node does not respond.
    5 outcome unknown: retry.

    Example: moot node finish-upgrade
    """
    answer = cluster.ask("FinishUpgrade")
    if_json({"changed": answer.changed})
    say("the upgrade is finished: nodes of older releases are refused")
