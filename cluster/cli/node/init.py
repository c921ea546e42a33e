"""`moot node init`: creates the data directory of a new cluster's first node."""

from __future__ import annotations

import os
from typing import Annotated, Any

import typer

from cluster.cli.config import ConfigurationFile, with_settings
from cluster.cli.output import command, if_json, note, say
from cluster.foundation.config import load
from cluster.foundation.python_support import require_supported_python


@command
@with_settings
def init(
    config: ConfigurationFile = None,
    secure: Annotated[
        bool, typer.Option("--secure", help="Create a secure cluster even if only this machine can reach it.")
    ] = False,
    *,
    flags: dict[str, Any],
) -> None:
    """Create a new single-node cluster in an empty data directory, and exit.

    Run this once, as the node's user and with the node's settings. Then run `moot node start` with the same settings, and add
    the other nodes with `moot node invite`. The cluster is secure if other machines can reach the node.

    Never put this command into a service definition: after the loss of a disk, it would create a second, empty cluster.

    Exit codes: 0 created. 2 invalid configuration, or the directory already holds a node; nothing changed. 6 the directory
    cannot be written.

    Example: moot node init --node-id n1 --data-dir n1 --host 10.0.0.1
    """
    require_supported_python()
    from cluster.cli.node.process import initialize_node  # imports the storage engine

    if secure:
        flags = flags | {"init": "secure"}
    configuration = load(config, os.environ, flags)
    cluster_id, is_secure = initialize_node(configuration)

    if_json({"cluster_id": cluster_id.hex(), "data_dir": configuration.data_dir, "secure": is_secure})
    kind = "secure" if is_secure else "plain"
    say(f"created the {kind} cluster {cluster_id.hex()} in {configuration.data_dir}")
    note("next: run `moot node start` with the same settings")
