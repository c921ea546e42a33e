"""Signs tokens with the secrets of a node on this machine, so that a command can act as that node.

This gives the first operator access, and restores access when all tokens have expired. Tokens are valid for one minute and are
never printed or stored.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from pathlib import Path
from typing import Final

from cluster.errors import ConfigurationInvalid
from cluster.foundation.access import NODE_AUTHORITY
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.config import InitialNode
from cluster.foundation.http2.addresses import address_text
from cluster.foundation.security.secrets import SecretsDirectory
from cluster.node.membership.cluster_file import ClusterFile, load_cluster_file
from cluster.node.membership.data_directory import load_directory_identity, process_directories
from cluster.tools.local.cluster_secrets import signing

PROBE_TIMEOUT_S: Final = 1.0


class NodeSecrets:
    """The identity and secrets of a local node, loaded from its data directory.

    For the directory of a supervisor, this is the first of its nodes that is running.

    Raises WrongUsage if the directory is unreadable or is not a node's data directory.
    """

    def __init__(self, data_dir: Path) -> None:
        try:
            data_dir = min(process_directories(data_dir).values(), key=_is_down, default=data_dir)
            identity = load_directory_identity(data_dir)
            cluster = load_cluster_file(data_dir)
            secrets = SecretsDirectory(data_dir).load()
        except PermissionError as error:
            raise WrongUsage(
                f"cannot read {error.filename}: {error.strerror}", next_step="run this as the user that the node runs as"
            ) from None

        if identity is None or cluster is None:
            raise WrongUsage(
                f"{data_dir} is not the data directory of a node that has joined a cluster",
                next_step="pass the node's data_dir",
            )

        self.node_id = identity.node_id
        self.secrets = secrets
        self._cluster = cluster

    @property
    def addresses(self) -> list[str]:
        """The address at which this machine can reach the node's gateway."""
        return [_reachable(self._cluster, self.node_id)]

    def token(self, who: str) -> Callable[[], str]:
        """Return a token source for a principal.

        If `who` is empty, the tokens are for the node itself, which is an operator.
        """
        assert self.secrets is not None, "a plain cluster takes no tokens"
        return signing(self.secrets, self._cluster.cluster_id.hex(), who or f"{self.node_id}@{NODE_AUTHORITY}")


def _is_down(data_dir: Path) -> bool:
    identity = load_directory_identity(data_dir)
    cluster = load_cluster_file(data_dir)
    if identity is None or cluster is None:
        return True
    return not any(_listening_at(each) for each in cluster.peers if each.node_id == identity.node_id)


def _reachable(cluster: ClusterFile, node_id: str) -> str:
    own = next((each for each in cluster.peers if each.node_id == node_id), None)
    if own is None:
        raise ConfigurationInvalid(f"the data directory has no address for {node_id}: pass it with --address")
    return _listening_at(own) or address_text(own.host, own.client_port)


def _listening_at(node: InitialNode) -> str | None:
    """Return the node's advertised address, or loopback if only that is reachable from this machine, as behind NAT."""
    for address in ((node.host, node.client_port), ("127.0.0.1", node.client_port)):
        try:
            with socket.create_connection(address, PROBE_TIMEOUT_S):
                return address_text(*address)
        except OSError:
            continue
    return None
