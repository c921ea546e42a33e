"""`moot node distrust`: shuts out a node that was stolen."""

from __future__ import annotations

from cluster.cli.authority import Reason
from cluster.cli.node_drain import NodeName
from cluster.cli.output import changing, if_json, out, say, table
from cluster.cli.reach import Cluster, ask_first, run
from cluster.cli.secrets import NEW_FILES, say_lacking
from cluster.command_errors import Exit
from cluster.overview.rows import row_of
from cluster.overview.words import moment


@changing("moot access changes")
def distrust(cluster: Cluster, node: NodeName, reason: Reason) -> Exit:
    """Shut out a node of a secure cluster that was stolen, or whose disk or backup was.

    The others do not talk to it any more, and get new secrets at once. Tokens that the cluster has signed, the files of all
    clients and open invitations are worth nothing from then on. The replicas of the node move to other nodes, and then it is
    removed. This cannot be undone.

    It prints what happened in the last 30 days: roles, nodes or code that you do not know may be a door that the thief has left
    open.

    Exit codes: 0 done. 1 done, but some nodes do not have the new secrets yet. 2 the command line is wrong. 3 no other node
    answers. 4 refused, nothing changed: a shard had no majority without the node. 5 the outcome is not known.

    Example: moot node distrust n3 --reason "stolen from the car"
    """
    answer = run(ask_first(cluster.places, "DistrustNode", but_not=node, node_id=node, reason=reason))
    cluster.forget([node])
    lacking = list(answer.nodes_lacking)
    if_json({"node": node, **row_of(answer)})
    say(f"{node} is shut out, and the secrets are replaced; {NEW_FILES}" if answer.changed else f"{node} was shut out already")
    say_lacking(lacking)
    shown = table("at", "by", "what", "why", title="Do you know all of this?")
    for each in answer.recent:
        shown.add(moment(each.at_ms), each.by, each.what, each.reason)
    out.print(shown)
    return Exit.NO if lacking else Exit.DONE
