"""`moot shards time`: shows how far the time of documents is ahead of the clocks, and makes that end sooner."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from cluster.cli.output import command, if_json, say
from cluster.cli.reach import Cluster, run
from cluster.command_errors import Exit, Unreachable
from cluster.errors import ClusterError
from cluster.overview.calls import ask_all
from cluster.overview.findings import DOCUMENTS_AHEAD_MS_MAX
from cluster.overview.gateways import gateways
from cluster.overview.status import documents_time
from cluster.overview.words import duration


@command
def time(
    cluster: Cluster,
    speed: Annotated[
        int | None, typer.Option("--speed", help="How fast it passes until it is right, in percent.", min=10, max=90)
    ] = None,
) -> Exit:
    """Show how far the time of documents is ahead of the clocks, and correct it sooner.

    If all clocks were ahead and were set right, the time of documents goes on from where it is: it never goes back, so whatever
    documents have stored stays in order. Until the clocks have caught up it passes at 90 % of its speed, and two hours take 20.
    With --speed 50 they take 4, but meanwhile an alarm in an hour rings after two. Set the clocks first.

    A node that is started again forgets the speed. Then repeat the command.

    Exit codes: 0 done. 1 some nodes did not take the speed. 3 no node answers.

    Example: moot shards time --speed 50
    """
    lacking, told = run(_ask(cluster, speed))
    if_json({**told, "nodes_lacking": lacking})
    if told["documents_ahead_ms"] <= DOCUMENTS_AHEAD_MS_MAX:
        say("the time of documents is that of the clocks")
    else:
        ahead, left = duration(told["documents_ahead_ms"]), duration(told["documents_right_in_ms"])
        say(f"the time of documents is {ahead} ahead of the clocks, and right in {left}")
    if lacking:
        say(f"{', '.join(lacking)}: no answer, or a release without this command; what is led there takes longer")
    return Exit.NO if lacking else Exit.DONE


async def _ask(cluster: Cluster, speed: int | None) -> tuple[list[str], dict[str, Any]]:
    """The nodes that did not take the speed, and the time of documents afterwards."""
    places = await gateways(cluster.places)
    taken = await ask_all(places, "SetDocumentSpeed", speed_percent=speed) if speed is not None else {}
    answers = [each for each in (await ask_all(places, "GetStatus")).values() if not isinstance(each, ClusterError)]
    if not answers:
        raise Unreachable()
    return sorted(node for node, answer in taken.items() if isinstance(answer, ClusterError)), documents_time(answers)
