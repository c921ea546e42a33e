"""`moot node invite`: lets one new node join a secure cluster."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.lengths import length_ms
from cluster.cli.output import command, if_json, note, say
from cluster.cli.reach import Cluster
from cluster.overview.words import moment


@command
def invite(
    cluster: Cluster,
    ttl: Annotated[
        str, typer.Option("--ttl", help="How long it can be used: 90s, 30m, 2h, 7d; a minute to 7 days.", metavar="TIME")
    ] = "1h",
) -> None:
    """Let one new node join a secure cluster. Prints the command for the machine of that node.

    Put in the name of the node, its directory, and the address by which other nodes reach it. The invitation is good for one
    node. Whoever has it can become a node, which sees all documents: send it by a way that nobody else reads.

    Exit codes: 0 done. 2 the command line is wrong. 3 no node answers. 4 refused.

    Example: moot node invite --ttl 1h
    """
    answer = cluster.ask("CreateInvitation", duration_ms=length_ms(ttl))
    joins = " ".join(f"--join {each}" for each in answer.peer_addresses)
    # The invitation comes by stdin, because everybody on a machine can see the arguments of its processes.
    line = f"echo {answer.invitation} | moot node start --node-id NAME --data-dir DIR --host ADDRESS {joins} --invitation -"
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
