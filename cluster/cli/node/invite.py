"""`moot node invite`: lets one new node join a secure cluster."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.cluster_calls import Cluster
from cluster.cli.durations import length_ms
from cluster.cli.output import command, if_json, note, say
from cluster.foundation.humanize import moment
from cluster.foundation.suggestions import moot


@command
def invite(
    cluster: Cluster,
    ttl: Annotated[
        str, typer.Option("--ttl", help="Validity period, such as 90s, 30m or 2h: from 1m to 7d.", metavar="TIME")
    ] = "1h",
) -> None:
    """Create a single-use join token for a secure cluster, and print the command that starts the new node.

    In the printed command, fill in the node's name, its data directory, and the address at which other nodes reach it. Anyone
    who has the invitation can join as a node and read all documents, so send it over a secure channel.

    Exit codes: 0 success. 2 invalid usage. 3 no node is reachable. 4 rejected.

    Example: moot node invite --ttl 1h
    """
    answer = cluster.ask("CreateInvitation", duration_ms=length_ms(ttl))
    start = moot("node start", node_id="NAME", data_dir="DIR", host="ADDRESS", join=list(answer.peer_addresses), invitation="-")
    # Pass the invitation on stdin, because command-line arguments are visible to all users of a machine.
    line = f"echo {answer.invitation} | {start}"
    if_json(
        {
            "invitation": answer.invitation,
            "expires_at_ms": answer.expires_at_ms,
            "join": list(answer.peer_addresses),
            "command": line,
        }
    )
    say(line)
    note(f"for one node, until {moment(answer.expires_at_ms)} UTC")
