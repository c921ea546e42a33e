"""`moot node distrust`: fences a compromised node."""

from __future__ import annotations

from cluster.cli.cluster_calls import Cluster, ask_first, run
from cluster.cli.node.drain import NodeName
from cluster.cli.output import Reason, changing, if_json, out, suggest, table
from cluster.cli.security.secrets import NEW_FILES, say_lacking
from cluster.foundation.command_errors import Exit
from cluster.foundation.humanize import moment
from cluster.tools.rpc.rows import row_of


@changing("moot access changes")
def distrust(cluster: Cluster, node: NodeName, reason: Reason) -> Exit:
    """Fence a compromised node of a secure cluster, for example after its machine, disk or backup was stolen.

    The other nodes stop communicating with the compromised node and rotate their secrets immediately. All cluster-signed
    tokens, client context files and unused invitations become invalid. The node's replicas move to other nodes, and then the
    node is removed. This cannot be undone.

    The command prints the access changes, node changes and deployments of the last 30 days. Review them: an unfamiliar role,
    node or deployment may be a backdoor.

    Exit codes: 0 success. 1 fenced, but some nodes do not have the new secrets yet. 2 invalid usage. 3 no other node is
    reachable. 4 rejected, nothing changed: a shard would lose its quorum. 5 outcome unknown, or fenced but not yet archived:
    retry.

    Example: moot node distrust n3 --reason "stolen from the car"
    """
    answer = run(ask_first(cluster.routes, "DistrustNode", but_not=node, node_id=node, reason=reason))
    cluster.forget([node])
    lacking = list(answer.nodes_lacking)
    if_json({"node": node, **row_of(answer)})
    suggest(f"{node} is fenced, and the secrets are replaced; {NEW_FILES}" if answer.changed else f"{node} is already fenced")
    say_lacking(lacking)
    grid = table("at", "by", "what", "why", title="Do you recognize all of these changes?")
    for each in answer.recent:
        grid.add(moment(each.at_ms), each.by, each.what, each.reason)
    out.print(grid)
    return Exit.NO if lacking else Exit.DONE
