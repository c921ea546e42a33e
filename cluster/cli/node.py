"""`moot node start`: runs one node in the foreground, as containers and service managers do."""

from __future__ import annotations

import os
from typing import Annotated, Any

import typer

from cluster.cli.config import ConfigurationFile, with_settings
from cluster.cli.output import without_json
from cluster.command_errors import WrongUsage
from cluster.config import load
from cluster.python_support import require_supported_python


@without_json
@with_settings
def start(
    config: ConfigurationFile = None,
    join: Annotated[
        list[str] | None,
        typer.Option(
            "--join",
            help="Join a running cluster: HOST:PEER_PORT of any of its nodes; repeat it to name several.",
            metavar="HOST:PEER_PORT",
        ),
    ] = None,
    init: Annotated[bool, typer.Option("--init", help="Start a new cluster with only this node.")] = False,
    secure: Annotated[
        bool, typer.Option("--secure", help="With --init: make the cluster secure also if only this machine reaches it.")
    ] = False,
    invitation: Annotated[
        str | None,
        typer.Option(
            "--invitation",
            help="With --join: what `moot node invite` printed, or a file that has it; - reads it from stdin.",
            metavar="-|FILE",
        ),
    ] = None,
    tied: Annotated[
        bool,
        typer.Option(
            "--until-stdin-closes", help="Stop when stdin ends, that is, when the process that started the node ends."
        ),
    ] = False,
    *,
    flags: dict[str, Any],
) -> None:
    """Run one node until it is told to stop (SIGTERM, SIGINT).

    At the first start, with an empty data directory, name the cluster of the node in exactly one of these ways:

    - --join: join a running cluster. The node asks the named nodes until one answers. It starts without replicas and gets some
      when the cluster moves them. A secure cluster wants an --invitation, or the same secrets_file.
    - initial_nodes in moot.toml, the same list on all nodes: start a new cluster of these nodes.
    - --init: start a new cluster with only this node. If other machines can reach it, the cluster is secure.

    Later starts need none of them, because the data directory stores the cluster and its nodes. The address of a node may
    change between two starts. A node whose data directory was emptied is a new node and needs a new name.

    Settings come from flags, then from environment variables MOOT_*, then from the file. Logs go to stderr. A node that is told
    to stop first transfers its leaderships, for at most 2 s.

    A node whose disk has no room at all waits, and begins again by itself when there is some.

    Exit codes: 0 it was told to stop. 2 the configuration is wrong or this Python is not supported, nothing was opened. 3 an
    address is taken. 6 it cannot continue and a person must look at it; its disk was not changed. Reasons are: a failed fsync,
    a damaged or lost log, a directory of another cluster, a name that another directory has, a removed node, a wrong clock, an
    invitation that is not valid. 86, 87: the test hook or the watchdog ended it while a command ran.

    Example: moot node start --config n4.toml --join 10.0.0.1:7401 --join 10.0.0.2:7401
    """
    require_supported_python()
    from cluster.cli.node_process import run_node  # imports the storage engine

    if secure and not init:
        raise WrongUsage("--secure belongs to --init; with initial_nodes, all nodes get the same secrets_file")
    begins = ("secure" if secure else "on") if init else None
    flags |= {"join": ",".join(join) if join else None, "init": begins, "invitation": invitation}
    run_node(load(config, os.environ, flags), tied=tied)
