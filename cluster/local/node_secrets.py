"""Acts as a node of this machine: whoever can read its secrets signs the tokens that its cluster takes.

This is how the first operator gets in, and how one gets in when all tokens have expired. Nothing is printed or stored: each
token is valid for a minute.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from cluster.access import NODE_AUTHORITY
from cluster.command_errors import WrongUsage
from cluster.config import address_text
from cluster.errors import ConfigurationInvalid, Unavailable
from cluster.local.local_cluster import LocalCluster
from cluster.node.membership.cluster_file import ClusterFile, load_cluster_file
from cluster.node.membership.data_directory import load_directory_identity
from cluster.security.secrets import Secrets, SecretsFolder
from cluster.security.tokens import TokenSigner

TOKEN_TTL_S: Final = 60
PROBE_TIMEOUT_S: Final = 1.0


class NodeSecrets:
    """The data directory of a node. Raises WrongUsage if it is none, or cannot be read."""

    def __init__(self, data_dir: Path) -> None:
        try:
            identity, cluster = load_directory_identity(data_dir), load_cluster_file(data_dir)
            secrets = SecretsFolder(data_dir).load()
        except PermissionError as error:
            raise WrongUsage(
                f"cannot read {error.filename}: {error.strerror}", next_step="run this as the user that the node runs as"
            ) from None
        if identity is None or cluster is None:
            raise WrongUsage(
                f"{data_dir} is not the data directory of a node that has a cluster",
                next_step="name the directory that the node has as data_dir",
            )
        self.node_id = identity.node_id
        self.secrets = secrets
        self._cluster = cluster

    @property
    def addresses(self) -> list[str]:
        """Where this machine reaches the node's gateway."""
        return [_reachable(self._cluster, self.node_id)]

    def token(self, who: str) -> Callable[[], str]:
        """A source of tokens for a principal; if empty, for the node itself, which is an operator."""
        assert self.secrets is not None, "a plain cluster takes no tokens"
        return signing(self.secrets, self._cluster.cluster_id.hex(), who or f"{self.node_id}@{NODE_AUTHORITY}")


class FolderSecrets:
    """The secrets of a secure cluster of `moot up`."""

    def __init__(self, local: LocalCluster) -> None:
        self._local = local

    @property
    def _secrets(self) -> Secrets:
        """Read each time, because they may be replaced while a command runs."""
        path = self._local.secrets_path
        return Secrets.decode(path.read_bytes(), str(path))

    @property
    def authority(self) -> str:
        """The certificate by which clients check the gateways."""
        return self._secrets.authority.certificate_pem.decode()

    def token(self, who: str) -> Callable[[], str]:
        """A source of tokens, see `NodeSecrets.token`. It raises Unavailable until a node has begun the cluster."""

        def sign() -> str:
            cluster_id = self._local.cluster_id
            if not cluster_id:
                raise Unavailable("the cluster has not begun yet")
            return signing(self._secrets, cluster_id, who or f"{self._local.nodes[0].node_id}@{NODE_AUTHORITY}")()

        return sign


def signing(secrets: Secrets, cluster_id: str, who: str) -> Callable[[], str]:
    """A source of tokens for a principal."""
    signer = TokenSigner(secrets.token_key, cluster_id)
    return lambda: signer.create(who, TOKEN_TTL_S, int(time.time()))


def _reachable(cluster: ClusterFile, node_id: str) -> str:
    """The address that other machines use, or loopback: behind NAT the first does not work from inside."""
    own = next((each for each in cluster.peers if each.node_id == node_id), None)
    if own is None:
        raise ConfigurationInvalid(f"the directory does not know the address of {node_id}: name it by --address")
    places = [(own.host, own.client_port), ("127.0.0.1", own.client_port)]
    for place in places:
        try:
            with socket.create_connection(place, PROBE_TIMEOUT_S):
                return address_text(*place)
        except OSError:
            continue
    return address_text(*places[0])
