"""`moot node start`: runs one node, or the nodes of a whole machine, in the foreground, for containers and service managers."""

from __future__ import annotations

import os
from typing import Annotated, Any

import typer

from cluster.cli.config import ConfigurationFile, with_settings
from cluster.cli.output import without_json
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.foundation.config import load
from cluster.foundation.python_support import require_supported_python


@without_json
@with_settings
def start(
    config: ConfigurationFile = None,
    join: Annotated[
        list[str] | None,
        typer.Option(
            "--join",
            help="Peer address of any node of the cluster to join. Can be repeated.",
            metavar="HOST:PEER_PORT",
        ),
    ] = None,
    init: Annotated[
        bool, typer.Option("--init", help="Create a single-node cluster whenever the data directory is empty.")
    ] = False,
    secure: Annotated[
        bool, typer.Option("--secure", help="With --init, create a secure cluster even if only this machine can reach it.")
    ] = False,
    invitation: Annotated[
        str | None,
        typer.Option(
            "--invitation",
            help="Join token from `moot node invite`, a file that contains it, or - for stdin. Use with --join.",
            metavar="-|FILE",
        ),
    ] = None,
    tied: Annotated[
        bool,
        typer.Option("--until-stdin-closes", help="Stop when stdin closes, for example when the parent process exits."),
    ] = False,
    removed_code: Annotated[
        int,
        typer.Option(
            "--removed-exit-code",
            help="Exit code of a node that was removed or fenced, so that a service manager can tell that a restart is futile.",
            metavar="CODE",
            min=0,
            max=125,
        ),
    ] = Exit.OPERATOR.value,
    supervised: Annotated[bool, typer.Option("--supervised", hidden=True, help="Run as a child of --processes.")] = False,
    *,
    flags: dict[str, Any],
) -> None:
    """Run a node in the foreground until SIGTERM or SIGINT.

    A directory from `moot node init` already has a cluster. For an empty one, specify the cluster in exactly one of these ways:

    - --join: join a running cluster. The node tries the given nodes until one responds. It starts without replicas and receives
      some through rebalancing. A secure cluster requires an --invitation or the same secrets_file.
    - initial_nodes in moot.toml, identical on all nodes: bootstrap a new cluster of these nodes.
    - --init: run `moot node init` and start in one step. Use it only for disposable clusters, because the same command creates
      a second cluster after the loss of a disk.

    Later starts need none of these, because the data directory records the cluster and its nodes. A node's address may change
    between starts. A node whose data directory was wiped is a new node and needs a new name.

    A node uses one core. With --processes N or auto, this command supervises several nodes that share the client port, and
    restarts those that crash. If none can continue, it exits with the code of the last one.

    With --role gateway and --join, the node is a stateless router: it only serves clients, and needs no data directory. A
    secure cluster requires --router-credential.

    Flags take precedence over MOOT_* environment variables, which take precedence over the file. Logs go to stderr.

    On SIGTERM, the node reports that it is not ready and keeps serving for shutdown_delay_ms, which SIGINT skips. It then
    spends up to 2 s transferring its leaderships. SIGHUP is ignored, unless the node runs in a terminal.

    If the disk is completely full, the node waits, and restarts automatically when disk space is available again.

    Exit codes: 0 graceful shutdown. 2 invalid configuration or unsupported Python version; nothing was opened. 3 an address is
    in use. 6 the node needs operator intervention and left its disk unchanged: a failed fsync, a corrupt or lost log, a
    directory of another cluster, a name used by another directory, a removed node, a wrong clock, or an invalid invitation. 86,
    87: the test hook or the watchdog stopped the node during a command.

    Example: moot node start --config n4.toml --join 10.0.0.1:7401 --join 10.0.0.2:7401
    """
    require_supported_python()
    from cluster.cli.node.process import run_node, run_supervisor  # imports the storage engine

    if secure and not init:
        raise WrongUsage("--secure requires --init; with initial_nodes, give all nodes the same secrets_file instead")
    begins = ("secure" if secure else "on") if init else None
    flags |= {"join": ",".join(join) if join else None, "init": begins, "invitation": invitation}
    configuration = load(config, os.environ, flags)
    if configuration.processes == "off" or supervised:
        run_node(configuration, tied=tied, supervised=supervised, removed_code=removed_code)
    else:
        raise typer.Exit(run_supervisor(configuration, tied=tied, removed_code=removed_code))
