"""Judges whether the other side of a connection is the node that it says it is. Only a secure cluster has this.

A certificate of the cluster's authority shows that its owner has the secrets of the cluster. The registry knows which key
belongs to which node, so it takes more than the secrets to pose as a registered node. And a node that was away while the
secrets were replaced can come back, because its key still counts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection

from cluster.ids import NodeId
from cluster.security.certificates import Proof, node_uri, proof_of
from cluster.security.tls import PeerContexts
from cluster.transport.peer import Refusal
from cluster.transport.tcp_tls import TlsTransport


class PeerAuthenticator:
    """contexts: TLS with this node's certificate; new ones count for new connections. key_of: the fingerprint of a node's
    registered key; b"" if none is registered yet, and then any key with a certificate of the present authority will do.
    distrusted: nodes that were stolen. unaware: whether this node may not know yet that one was. Until it does, only the
    present authority counts, which no thief knows. refused: is told the name, address and reason of who did not prove to be a
    node.
    """

    def __init__(
        self,
        contexts: PeerContexts,
        cluster_id: str,
        key_of: Callable[[NodeId], bytes],
        distrusted: Callable[[], Collection[str]] = tuple,
        unaware: Callable[[], bool] = lambda: False,
        refused: Callable[[str, str, str], None] = lambda name, address, reason: None,
    ) -> None:
        self.contexts = contexts
        self._nodes = node_uri(cluster_id, "")
        self._key_of = key_of
        self._distrusted = distrusted
        self._unaware = unaware
        self.refused = refused

    def accept(self, transport: asyncio.Transport) -> TlsTransport:
        """TLS for a connection that the other side dialled."""
        return TlsTransport(transport, self.contexts.accepting, server_side=True, read=self._read)

    def dial(self, transport: asyncio.Transport) -> TlsTransport:
        """TLS for a connection that this node dialled."""
        return TlsTransport(transport, self.contexts.dialling, server_side=False, read=self._read)

    def judge(self, shown: Proof | None, node: str) -> Refusal | None:
        """Why the owner of a certificate is not `node`; None if it is. shown: what the certificate proves, None without one."""
        if shown is None or not shown.uri.startswith(self._nodes) or (not shown.current and self._unaware()):
            return Refusal.UNPROVEN
        known = self._key_of(NodeId(node))
        if shown.uri == self._nodes + node and shown.counts(known):
            return None
        return Refusal.WRONG_KEY if known or shown.current else Refusal.UNPROVEN

    def is_node(self, certificate_der: bytes) -> bool:
        """Whether this is the certificate of a node that can be believed, whichever it is."""
        shown = self._read(certificate_der)
        if shown is None:
            return False
        node = shown.uri.removeprefix(self._nodes)
        return self.judge(shown, node) is None and node not in self._distrusted()

    def _read(self, certificate_der: bytes) -> Proof | None:
        return proof_of(certificate_der, self.contexts.authority)

    @staticmethod
    def describe(shown: Proof | None) -> str:
        """What the other side has shown, for logs."""
        return f"it shows {shown.uri} with the key {shown.key.hex()}" if shown is not None else "it shows no certificate"

    @property
    def authority_pem(self) -> str:
        """The certificate of the cluster's authority."""
        return self.contexts.authority.decode()
