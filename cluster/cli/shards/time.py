"""`moot shards time`: shows how far document time is ahead of the nodes' clocks, and speeds up the correction."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.output import command, if_json, say
from cluster.errors import ClusterError
from cluster.foundation.command_errors import Exit, Unreachable
from cluster.foundation.humanize import duration
from cluster.tools.rpc.calls import ask_all
from cluster.tools.rpc.gateways import gateways
from cluster.tools.status.findings import DOCUMENTS_AHEAD_MS_MAX
from cluster.tools.status.status import documents_time


@command
def time(
    cluster: Cluster,
    speed: Annotated[
        int | None,
        typer.Option("--speed", help="Rate of document time during the correction, in percent of real time.", min=10, max=90),
    ] = None,
) -> Exit:
    """Show how far document time is ahead of the nodes' clocks, and speed up the correction.

    Document time is the time that handlers see. It never decreases, so that stored timestamps stay in order. If all clocks were
    ahead and are then corrected, document time advances at 90% of real time until the clocks catch up. A two-hour offset then
    takes 20 hours to disappear. With --speed 50 it takes 4 hours, but meanwhile an alarm set for one hour fires after two.
    Correct the clocks first.

    The speed is not persisted, so repeat the command after a node restarts.

    Exit codes: 0 success. 1 some nodes did not apply the speed. 3 no node is reachable.

    Example: moot shards time --speed 50
    """
    lacking, status = run(_ask(cluster, speed))
    if_json({**status, "nodes_lacking": lacking})
    if status["documents_ahead_ms"] <= DOCUMENTS_AHEAD_MS_MAX:
        say("document time matches the clocks")
    else:
        ahead = duration(status["documents_ahead_ms"])
        left = duration(status["documents_right_in_ms"])
        say(f"document time is {ahead} ahead of the clocks, and will match them in {left}")
    if lacking:
        say(f"{', '.join(lacking)}: no response; the correction is slower for shards led there")
    return Exit.NO if lacking else Exit.DONE


async def _ask(cluster: Cluster, speed: int | None) -> tuple[list[str], dict[str, Any]]:
    """Return the nodes that did not apply the speed, and the resulting state of document time."""
    routes = await gateways(cluster.routes)
    taken = await ask_all(routes, "SetDocumentSpeed", speed_percent=speed) if speed is not None else {}
    answers = [each for each in (await ask_all(routes, "GetStatus")).values() if not isinstance(each, ClusterError)]
    if not answers:
        raise Unreachable()
    return sorted(node for node, answer in taken.items() if isinstance(answer, ClusterError)), documents_time(answers)
