"""`moot node finish-upgrade`: switches a cluster to the rules of this release."""

from __future__ import annotations

from cluster.cli.output import changing, if_json, say
from cluster.cli.reach import Cluster


@changing("moot nodes")
def finish_upgrade(cluster: Cluster) -> None:
    """Switch the cluster to the rules of this release, once all nodes run it.

    Nodes of older releases are refused from then on, so there is no way back. The first deployment of new code has the same
    effect.

    Exit codes: 0 done. 3 no node answers. 4 a node runs an older release. 5 not known: repeat it.

    Example: moot node finish-upgrade
    """
    answer = cluster.ask("FinishUpgrade")
    if_json({"changed": answer.changed})
    say("the upgrade is finished: nodes of older releases are refused")
