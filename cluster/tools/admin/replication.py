"""The procedure behind `moot shards replicate`: changes the replication factor, and reports what remains to be done."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.rows import Row, row_of
from cluster.tools.status.replication import TOPIC
from cluster.tools.status.status import overview_data

TIMEOUT_S: Final = 20.0
"""Longer than the serving node waits for the system shard, so that its error arrives."""


async def replicate(addresses: Sequence[NodeRoute], factor: int, consent: str = "") -> Row:
    """Change the replication factor, and return the output of `moot shards replicate --json`.

    Its `progress` is the finding of `moot status` about missing replicas, or None if there is none. Raises InvalidRequest,
    ConsentRequired, TooFewNodes, Unavailable, or OutcomeUnknown if the factor may have changed.
    """
    route = next(iter((await gateways(addresses)).values()))
    answer = await ask_one(route, "RaiseReplicationFactor", replication_factor=factor, consent=consent, timeout_s=TIMEOUT_S)
    status = await overview_data([route], copies_wanted=factor)
    progress = next((each for each in status.get("findings", ()) if each["about"] == TOPIC), None)
    return {**row_of(answer), "progress": progress}
