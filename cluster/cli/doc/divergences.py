"""`moot doc divergences`: lists documents whose replicas diverged, and the state of their repair."""

from __future__ import annotations

from typing import Any

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.output import command, if_json, out, say, styled, table
from cluster.errors import ClusterError
from cluster.foundation.command_errors import Exit, Unreachable
from cluster.tools.status.divergences import consequence, merged_reports

_COLORS = {"healed": "green", "healing": "yellow", "waiting": "yellow", "frozen": "red"}


@command
def divergences(cluster: Cluster) -> Exit:
    """List documents whose replicas have diverged.

    For each document, the command shows the first command and field that differ, the groups of nodes that agree with each
    other, and whether the divergence has been healed. Each node keeps its 100 most recent reports. A document rejects commands
    while it is frozen, and while too few voters have responded to determine the majority.

    Exit codes: 0 there are none, or all are healed. 1 some are not healed. 3 no node is reachable.

    Example: moot doc divergences
    """
    rows = run(_rows(cluster))
    if_json({"divergences": rows})

    if not rows:
        say("the nodes that responded have no record of a divergence")
    else:
        grid = table("document", "since command", "handler", "differs", "first field", "sides", "")
        for row in rows:
            sides = " | ".join(",".join(side["nodes"]) for side in row["sides"])
            since = row["position"] if row["raft_index"] else "older than the retained log"
            remedy = styled(row["remedy"], _COLORS.get(row["remedy"], "red"))
            grid.add(row["document"], since, row["channel"], ", ".join(row["differs"]), row["field"], sides, remedy)
        out.print(grid)
        for row in rows:
            if row["misled"]:
                say(
                    f"{row['document']}: the leader {row['leader']} was in the minority: its responses since then may be"
                    " contradicted"
                )
            if row["next_epoch"] or row["remedy"] == "healed":
                say(f"{row['document']}: {consequence(row)}")

    return Exit.DONE if all(row["remedy"] == "healed" for row in rows) else Exit.NO


async def _rows(cluster: Cluster) -> list[dict[str, Any]]:
    answers = await cluster.ask_all("ListDivergences")
    responses = [answer for answer in answers.values() if not isinstance(answer, ClusterError)]
    if not responses:
        raise Unreachable()
    return merged_reports(report for answer in responses for report in answer.divergences)
