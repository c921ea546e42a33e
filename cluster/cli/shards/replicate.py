"""`moot shards replicate`: changes the replication factor of a running cluster."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.consent import Consent, Digest, call_with_consent
from cluster.cli.output import changing, if_json, say
from cluster.cli.selection import with_selection
from cluster.foundation.config import REPLICATION_FACTORS
from cluster.tools.admin import replication
from cluster.tools.rpc.rows import Row

Factor = Annotated[
    int,
    typer.Argument(
        help="Number of replicas of each shard: 1, 3, 5 or 7.",
        min=min(REPLICATION_FACTORS),
        max=max(REPLICATION_FACTORS),
        metavar="FACTOR",
    ),
]
Yes = Annotated[bool, typer.Option("--yes", help="Lower the factor without asking for confirmation.")]


@changing("moot shards replicate {factor}")
def replicate(cluster: Cluster, factor: Factor, yes: Yes = False, digest: Digest = "") -> None:
    """Raise or lower the replication factor, while the cluster keeps serving.

    A higher factor needs at least FACTOR nodes that are active and alive, so add nodes first. A lower one needs consent,
    because shards then tolerate fewer failures.

    The command returns once the new factor is stored. The cluster then adds or removes replicas, and keeps them in different
    failure domains where possible. `moot status` shows the missing replicas, and `moot status --wait-healthy` waits for them.
    If placement is frozen or off, the factor is stored nevertheless, but no replica changes. Running it again changes nothing.

    Exit codes: 0 the cluster has this factor. 2 FACTOR is not a number from 1 to 7. 3 no node is reachable, or shard 0 has no
    leader. 4 FACTOR is even, there are too few nodes, or consent is missing.

    Example: moot shards replicate 3
    """

    def change(replication_factor: int, consent: str = "") -> Row:
        return run(replication.replicate(cluster.routes, replication_factor, consent))

    consent = Consent("Lower the replication factor?", digest, yes=yes)
    row = call_with_consent(change, cluster, "RaiseReplicationFactor", consent, replication_factor=factor)
    if progress := row["progress"]:
        progress["next"] = with_selection(progress["next"])
    if_json(row)
    if row["changed"]:
        verb = "raised" if factor > row["previous"] else "lowered"
        say(f"{verb} the replication factor from {row['previous']} to {factor}")
    else:
        say(f"the replication factor is already {factor}")
    if progress:
        style = "yellow" if progress["severity"] == "warning" else ""
        say(progress["text"], style, hint=progress["next"])
