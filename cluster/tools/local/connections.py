"""The addresses and credentials with which a command connects to a cluster that has nodes on this machine."""

from __future__ import annotations

import getpass
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from cluster.client.credentials import certificate_of
from cluster.errors import InvalidName
from cluster.foundation.command_errors import START_NODES, WrongUsage
from cluster.ids import Principal
from cluster.tools.rpc.calls import ClusterAccess

if TYPE_CHECKING:
    from cluster.tools.local.local_cluster import LocalCluster

LOCAL_NAME: Final = "localhost"
"""Every node has a certificate from the cluster's CA for this name, even if it serves a public certificate for others."""


@dataclass(frozen=True, slots=True)
class NamedCluster(ClusterAccess):
    """The addresses and credentials of the cluster that a command targets.

    local: the local cluster, if it was created by `moot up`.
    """

    local: LocalCluster | None = None

    @property
    def cluster_id(self) -> str:
        """The expected cluster ID, or "" if it is unknown."""
        return self.local.cluster_id if self.local is not None else ""

    @property
    def start_advice(self) -> str:
        """The next step if no node responds. Only the nodes of a local cluster can be started by the CLI."""
        return START_NODES if self.local is None else "start nodes: moot up, moot restart N; or select one: --address host:port"

    def check(self, address: str) -> None:
        """Raise AddressTaken if another program now listens on the address of a local node."""
        if self.local is not None:
            self.local.check_address(address)


def by_name(who: str) -> Mapping[str, Any]:
    """The credentials for a plain cluster, which trusts the principal that a caller names."""
    return {"principal": who or principal_of("")}


def access_to_node(data_dir: Path, listed: Sequence[str] = (), ca: str = "") -> NamedCluster:
    """Return the connection details for a node on this machine. Commands act as that node. Raises WrongUsage."""
    from cluster.tools.local.node_secrets import NodeSecrets

    node = NodeSecrets(data_dir)
    if node.secrets is None:
        return NamedCluster(listed or node.addresses, by_name)
    trusted = {"ca": node.secrets.authority.certificate_pem.decode(), "server_name": LOCAL_NAME}
    if ca:
        trusted = {"ca": certificate_of(ca)}
    return NamedCluster(listed or node.addresses, lambda who: {"token": node.token(who), **trusted})


def access_to_local(local: LocalCluster) -> NamedCluster:
    """Return the connection details for a cluster created by `moot up`. In a secure one, commands act as one of its nodes."""
    if not local.secure:
        return NamedCluster(local.addresses, by_name, local)
    from cluster.tools.local.cluster_secrets import LocalClusterSecrets

    secrets = LocalClusterSecrets(local)
    return NamedCluster(local.addresses, lambda who: {"token": secrets.token(who), "ca": secrets.authority}, local)


def principal_of(given: str) -> str:
    """Return the principal that a command acts as in a plain cluster. Raises CommandFailed if it is invalid."""
    if not given:
        try:
            given = f"{getpass.getuser()}@local"
        except (KeyError, OSError):
            given = "operator@local"
    return checked_principal(given)


def checked_principal(who: str) -> str:
    """Validate and return a principal. Raises WrongUsage."""
    try:
        Principal.parse(who)
    except InvalidName as error:
        raise WrongUsage(error.message, next_step="for example --as alice@acme") from None
    return who
