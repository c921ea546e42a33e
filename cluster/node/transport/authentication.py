"""Peer authentication in a secure cluster: verifies that the remote end of a connection is the node that it claims to be.

A certificate from the cluster's certificate authority (CA) proves that its holder has the cluster secrets. The node registry
also binds each node to a key, so the secrets alone are not enough to impersonate a registered node. A node that was offline
during a secret rotation can still rejoin, because its registered key remains valid.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection

from cluster.foundation.security.certificates import CertificateIdentity, node_uri, proof_of
from cluster.foundation.security.tls import PeerContexts
from cluster.ids import NodeId, is_router
from cluster.node.transport.peer import Refusal
from cluster.node.transport.tcp_tls import TlsTransport


class PeerAuthenticator:
    """An authenticator that sets up TLS on peer connections and checks each certificate against the node registry.

    contexts: the TLS contexts with this node's certificate. Replacing them affects only new connections.
    key_of: returns the fingerprint of a node's registered key, or b"" if it has none yet. In that case, any key with a
        certificate from the current CA is accepted.
    distrusted: returns the nodes that are known to be compromised.
    unaware: returns whether this node may have missed the news of such a compromise. Until the node has caught up, it accepts
        only certificates from the current CA, because no compromised node has that CA's key.
    refused: called with the name, address and reason when a peer fails to authenticate.
    admits_router: returns whether a certificate belongs to a valid router credential.
    """

    def __init__(
        self,
        contexts: PeerContexts,
        cluster_id: str,
        key_of: Callable[[NodeId], bytes],
        distrusted: Callable[[], Collection[str]] = tuple,
        unaware: Callable[[], bool] = lambda: False,
        refused: Callable[[str, str, str], None] = lambda name, address, reason: None,
        admits_router: Callable[[CertificateIdentity], bool] = lambda shown: False,
    ) -> None:
        self.contexts = contexts
        self._nodes = node_uri(cluster_id, "")
        self._key_of = key_of
        self._distrusted = distrusted
        self._unaware = unaware
        self.refused = refused
        self._admits_router = admits_router

    def accept(self, transport: asyncio.Transport) -> TlsTransport:
        """Wrap an inbound connection in TLS."""
        return TlsTransport(transport, self.contexts.accepting, server_side=True, read=self._read)

    def dial(self, transport: asyncio.Transport) -> TlsTransport:
        """Wrap an outbound connection in TLS."""
        return TlsTransport(transport, self.contexts.dialling, server_side=False, read=self._read)

    def judge(self, shown: CertificateIdentity | None, node: str) -> Refusal | None:
        """Return why a peer fails to authenticate as `node`, or None if it succeeds. `shown` is None without a certificate."""
        if is_router(node):
            return None if shown is not None and self._admits_router(shown) else Refusal.UNPROVEN
        if shown is None or not shown.uri.startswith(self._nodes) or (not shown.current and self._unaware()):
            return Refusal.UNPROVEN
        known = self._key_of(NodeId(node))
        if shown.uri == self._nodes + node and shown.counts(known):
            return None
        return Refusal.WRONG_KEY if known or shown.current else Refusal.UNPROVEN

    def is_node(self, certificate_der: bytes) -> bool:
        """Whether this certificate belongs to any trusted node of the cluster."""
        shown = self._read(certificate_der)
        if shown is None:
            return False
        node = shown.uri.removeprefix(self._nodes)
        return shown.is_node and self.judge(shown, node) is None and node not in self._distrusted()

    def _read(self, certificate_der: bytes) -> CertificateIdentity | None:
        return proof_of(certificate_der, self.contexts.authority)

    @staticmethod
    def describe(shown: CertificateIdentity | None) -> str:
        """Describe the peer's certificate for logs."""
        return (
            f"peer presented {shown.uri} with key {shown.key.hex()}" if shown is not None else "peer presented no certificate"
        )

    @property
    def authority_pem(self) -> str:
        """The cluster's CA certificate."""
        return self.contexts.authority.decode()
