"""The command that finalizes a rolling upgrade."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.cluster_calls import Cluster
from cluster.cli.finishing import FINISHED, finish
from cluster.cli.output import changing, if_json, say, suggest


@changing("moot nodes")
def finish_upgrade(
    cluster: Cluster,
    only_nodes: Annotated[
        bool, typer.Option("--only-nodes", help="Leave the code of spaces as it is, so that you can deploy some of them first.")
    ] = False,
) -> None:
    """Finish an upgrade after all nodes and routers run this release.

    The cluster requires this release from then on, so you can deploy again, but no longer downgrade. The code of every space
    moves to this release's rules, without a new version or an outage. If the author of a space must deploy it first, the
    command names the space and the remedy, and changes nothing.

    Exit codes: 0 success. 3 no node is reachable. 4 a node or router runs an older release, a node does not respond, or a
    space must be deployed first. 5 outcome unknown: retry.

    Example: moot node finish-upgrade
    """
    if_json({"changed": finish(cluster, only_nodes=only_nodes)})
    if only_nodes:
        suggest("nodes of older releases are refused; deploy the spaces that need it, and then run: moot node finish-upgrade")
    else:
        say(FINISHED)
