"""`moot secrets`: creates, inspects and rotates the secrets of a secure cluster."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Annotated, Final

import typer

from cluster.cli.cluster_calls import Cluster, ask_first, run
from cluster.cli.config import ConfigurationFile
from cluster.cli.output import Reason, changing, command, if_json, out, say, suggest, without_json
from cluster.cli.target_options import global_target
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.foundation.config import is_host, load
from cluster.foundation.humanize import moment
from cluster.foundation.security.certificates import certificate_fingerprint, key_fingerprint
from cluster.foundation.security.router_credential import RouterCredential
from cluster.foundation.security.secrets import NODE_KEY_FILE, Secrets, SecretsDirectory
from cluster.node.membership.cluster_file import CLUSTER_FILE
from cluster.tools.local.node_secrets import NodeSecrets
from cluster.tools.rpc.rows import row_of

NEW_FILES: Final = "all clients need new files: moot token create USER --ttl TIME --context FILE"
ANY_NODE: Final = "any"
"""A placeholder node name, which the configuration requires but this command does not use."""


@without_json
def create() -> None:
    """Generate and print the secrets for a new cluster.

    Save the output in a file that only the nodes can read, and set `secrets_file` to it on every node. A cluster bootstrapped
    with `moot node init` generates its own secrets, and distributes them through `moot node invite`.

    Exit codes: 0 success.

    Example: (umask 077; moot secrets create > moot.secrets)
    """
    typer.echo(Secrets.create().encode(), nl=False)


@without_json
def router(
    secrets: Annotated[
        Path,
        typer.Argument(help="The cluster's current secrets: a file, or the data directory of a node.", metavar="SECRETS"),
    ],
    names: Annotated[
        list[str],
        typer.Option("--name", help="Host name or IP address at which clients reach routers. Can be repeated.", metavar="HOST"),
    ],
) -> None:
    """Generate and print a reusable credential for the routers of a secure cluster.

    Save the output in a file that only the routers can read, and set `router_credential` to it. Its holder can act as any user
    of any document, but cannot make admin calls or join as a member. `moot secrets rotate` revokes all router credentials:
    after 30 days, or immediately with --stolen.

    Exit codes: 0 success. 2 invalid secrets or name.

    Example: moot secrets router /var/lib/moot/n1 --name moot.example.com
    """
    for name in names:
        if not is_host(name):
            raise WrongUsage(f"{name!r} is not a host name or an IP address", next_step="omit any scheme and port")
    try:
        found = NodeSecrets(secrets).secrets if secrets.is_dir() else Secrets.decode(secrets.read_bytes(), str(secrets))
    except OSError as error:
        raise WrongUsage(f"cannot read {secrets}: {error.strerror}") from None
    if found is None:
        raise WrongUsage(f"{secrets} belongs to a plain cluster, whose routers need no credential")
    typer.echo(RouterCredential.issue(found, names, time.time()).encode(), nl=False)


@command
def status(
    config: ConfigurationFile = None,
    data_dir: Annotated[str | None, typer.Option("--data-dir", help="Data directory of the node.")] = None,
) -> Exit:
    """Show the fingerprints of a local node's secrets, without revealing the secrets.

    The lines `secrets`, `number` (the count of rotations) and `authority` (the cluster's CA certificate) must be the same on
    all nodes of a cluster. The line `node key` is different on each node.

    Exit codes: 0 the node has secrets. 1 it has none: its cluster is plain, or there is no node. 2 invalid configuration.

    Example: moot secrets status --data-dir /var/lib/moot/n1
    """
    directory = data_dir or global_target().node_data or None
    folder = SecretsDirectory(Path(load(config, os.environ, {"data_dir": directory, "node_id": ANY_NODE}).data_dir))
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
        say(
            "this node has no secrets: its cluster is plain"
            if known_node
            else f"no secrets: {data} is not a node's data directory"
        )
    else:
        out.lines("\n".join(f"{name.replace('_', ' '):<10} {value}" for name, value in known.items()))
    return Exit.DONE if secrets is not None else Exit.NO


@changing("moot access changes")
def rotate(
    cluster: Cluster,
    reason: Reason = "",
    stolen: Annotated[
        bool,
        typer.Option("--stolen", help="Treat the old secrets as compromised. All clients immediately need new context files."),
    ] = False,
) -> Exit:
    """Rotate all secrets of a running secure cluster.

    The nodes distribute the new secrets among themselves, and an offline node receives them when it rejoins. Existing client
    context files and tokens remain valid for 30 days. Unused invitations are revoked. New nodes need the new secrets: invite
    them, or copy a node's `secrets/cluster.json` to their `secrets_file`. Restart routers with a new credential before you
    distribute new context files.

    If a secrets file was stolen, add --stolen. If a whole node or its disk was stolen, use `moot node distrust`.

    Exit codes: 0 all nodes have the new secrets. 1 some do not have them yet. 3 no node is reachable. 4 rejected. 5 outcome
    unknown, or stolen secrets are replaced but that is not yet archived: retry.

    Example: moot secrets rotate --reason "as every year"
    """
    answer = run(ask_first(cluster.routes, "RotateSecrets", reason=reason, stolen=stolen))
    lacking = list(answer.nodes_lacking)
    if_json(row_of(answer))
    until = answer.clients_until_ms
    suggest(
        "the secrets are replaced; " + (f"existing context files stay valid until {moment(until)} UTC" if until else NEW_FILES)
    )
    say_lacking(lacking)
    return Exit.NO if lacking else Exit.DONE


def say_lacking(nodes: list[str]) -> None:
    """Print the nodes that do not have the new secrets yet."""
    if nodes:
        say(f"not yet on {', '.join(nodes)}: an offline node receives them when it rejoins", "yellow")
