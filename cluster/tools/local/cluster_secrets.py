"""Signs tokens with the secrets of a cluster created by `moot up`.

Every command for such a cluster imports this module, so it must not import the node's runtime, which is slow to load.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from cluster.errors import Unavailable
from cluster.foundation.access import NODE_AUTHORITY
from cluster.foundation.security.secrets import Secrets
from cluster.foundation.security.tokens import TokenSigner
from cluster.tools.local.local_cluster import LocalCluster

TOKEN_TTL_S: Final = 60


class LocalClusterSecrets:
    """The secrets of a secure cluster created by `moot up`, used to sign tokens for CLI commands."""

    def __init__(self, local: LocalCluster) -> None:
        self._local = local

    @property
    def _secrets(self) -> Secrets:
        """The current secrets. They are read on each use because they can be rotated while a command runs."""
        path = self._local.secrets_path
        return Secrets.decode(path.read_bytes(), str(path))

    @property
    def authority(self) -> str:
        """The CA certificate with which clients verify the gateways."""
        return self._secrets.authority.certificate_pem.decode()

    def token(self, who: str) -> Callable[[], str]:
        """Return a token source like `NodeSecrets.token`. The source raises Unavailable until the cluster is bootstrapped."""

        def sign() -> str:
            cluster_id = self._local.cluster_id
            if not cluster_id:
                raise Unavailable("the cluster has not been bootstrapped yet")
            return signing(self._secrets, cluster_id, who or f"{self._local.nodes[0].node_id}@{NODE_AUTHORITY}")()

        return sign


def signing(secrets: Secrets, cluster_id: str, who: str) -> Callable[[], str]:
    """Return a token source for a principal."""
    signer = TokenSigner(secrets.token_key, cluster_id)
    return lambda: signer.create(who, TOKEN_TTL_S, int(time.time()))
