"""`moot secrets`: makes the secrets of a secure cluster, replaces them while it runs, and says which a node has."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated, Final

import typer

from cluster.cli.authority import Reason
from cluster.cli.config import ConfigurationFile
from cluster.cli.output import changing, command, if_json, say, without_json
from cluster.cli.reach import Cluster, ask_first, run
from cluster.cli.target_options import chosen
from cluster.command_errors import Exit, WrongUsage
from cluster.config import load
from cluster.node.membership.cluster_file import CLUSTER_FILE
from cluster.overview.rows import row_of
from cluster.overview.words import moment
from cluster.security.certificates import certificate_fingerprint, key_fingerprint
from cluster.security.secrets import NODE_KEY_FILE, Secrets, SecretsFolder

NEW_FILES: Final = "all clients need new files: moot token create --context"
ANY_NODE: Final = "any"
"""Stands for the name of the node, which does not matter here."""


@without_json
def create() -> None:
    """Print new secrets, for a new cluster whose nodes all get them as a file.

    Put the output into a file that only the nodes can read, and name it in `secrets_file` on each of them. A cluster that
    begins with `moot node start --init` makes its own secrets, and `moot node invite` hands them to further nodes.

    Exit codes: 0 done.

    Example: (umask 077; moot secrets create > moot.secrets)
    """
    typer.echo(Secrets.create().encode(), nl=False)


@command
def status(
    config: ConfigurationFile = None,
    data_dir: Annotated[str | None, typer.Option("--data-dir", "--node-data", help="The data directory of the node.")] = None,
) -> Exit:
    """Say which secrets the node on this machine has, without showing them.

    Nodes of one cluster print the same lines for the secrets, their number and the authority, and each its own for its key. The
    number tells how often the secrets have been replaced.

    Exit codes: 0 the node has secrets. 1 it has none: its cluster is plain, or there is no node. 2 the
    configuration is wrong.

    Example: moot secrets status --data-dir /var/lib/moot/n1
    """
    given = data_dir or chosen().node_data or None
    folder = SecretsFolder(Path(load(config, os.environ, {"data_dir": given, "node_id": ANY_NODE}).data_dir))
    try:
        secrets = folder.load()
        key = folder.node_key() if secrets is not None and (folder.path / NODE_KEY_FILE).exists() else None
    except PermissionError as error:
        raise WrongUsage(
            f"cannot read {error.filename}: {error.strerror}", next_step="run this as the user that the node runs as"
        ) from None
    known = {
        "secrets": secrets.fingerprint if secrets is not None else None,
        "number": secrets.number if secrets is not None else None,
        "authority": certificate_fingerprint(secrets.authority.certificate_pem).hex() if secrets is not None else None,
        "node_key": key_fingerprint(key).hex() if key is not None else None,
    }
    if_json(known)
    if secrets is None:
        data = folder.path.parent
        known_node = (data / CLUSTER_FILE).exists()
        say("this node has no secrets: its cluster is plain" if known_node else f"no secrets: {data} has no data of a node")
    else:
        say("\n".join(f"{name.replace('_', ' '):<10} {value}" for name, value in known.items()))
    return Exit.DONE if secrets is not None else Exit.NO


@changing("moot access changes")
def rotate(
    cluster: Cluster,
    reason: Reason = "",
    stolen: Annotated[
        bool, typer.Option("--stolen", help="Somebody who does not belong has the secrets: all clients need new files at once.")
    ] = False,
) -> Exit:
    """Replace all secrets of a secure cluster while it runs.

    The nodes give the new ones to each other; a node that is away gets them when it comes back. Clients go on with their files
    and tokens for 30 days. New nodes need the new secrets: invite them, or copy `secrets/cluster.json` of a node to where
    `secrets_file` is. Open invitations end.

    If a file with the secrets was stolen, add --stolen. If it was a whole node, or its disk: moot node distrust.

    Exit codes: 0 all nodes have them. 1 some do not have them yet. 3 no node answers. 4 refused. 5 the outcome is not known.

    Example: moot secrets rotate --reason "as every year"
    """
    answer = run(ask_first(cluster.places, "RotateSecrets", reason=reason, stolen=stolen))
    lacking = list(answer.nodes_lacking)
    if_json(row_of(answer))
    until = answer.clients_until_ms
    say("the secrets are replaced; " + (f"clients go on with their files until {moment(until)} UTC" if until else NEW_FILES))
    say_lacking(lacking)
    return Exit.NO if lacking else Exit.DONE


def say_lacking(nodes: list[str]) -> None:
    """Print which nodes do not have new secrets yet."""
    if nodes:
        say(f"not yet on {', '.join(nodes)}: a node that is away gets them when it comes back", "yellow")
