"""`moot shards replicate`: raises the replication factor of a running cluster."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.output import changing, if_json, say
from cluster.cli.selection import with_selection
from cluster.foundation.config import REPLICATION_FACTORS
from cluster.tools.admin import replication

Factor = Annotated[
    int,
    typer.Argument(
        help="Number of replicas of each shard: 3, 5 or 7.",
        min=min(REPLICATION_FACTORS),
        max=max(REPLICATION_FACTORS),
        metavar="FACTOR",
    ),
]


@changing("moot shards replicate {factor}")
def replicate(cluster: Cluster, factor: Factor) -> None:
    """Raise the replication factor, while the cluster keeps serving.

    The cluster needs at least FACTOR nodes that are active and alive, so add nodes first. The factor cannot be lowered again.

    The command returns once the new factor is stored. The cluster then adds the missing replicas, in different zones and on
    different hosts where possible. `moot status` shows the progress, and `moot status --wait-healthy` waits for the end. If
    placement is frozen or off, the factor is stored nevertheless, and the command says what the cluster waits for. Running it
    again changes nothing.

    Exit codes: 0 the cluster has this factor. 2 FACTOR is not a number from 1 to 7. 3 no node is reachable, or shard 0 has no
    leader. 4 FACTOR is even or lower than the current factor, or there are too few nodes.

    Example: moot shards replicate 3
    """
    row = run(replication.replicate(cluster.routes, factor))
    if progress := row["progress"]:
        progress["next"] = with_selection(progress["next"])
    if_json(row)
    if row["changed"]:
        say(f"raised the replication factor from {row['previous']} to {factor}")
    else:
        say(f"the replication factor is already {factor}")
    if progress:
        style = "yellow" if progress["severity"] == "warning" else ""
        say(progress["text"], style, hint=progress["next"])
