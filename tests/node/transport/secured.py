"""The certificate authority, keys and node credentials of a secure cluster, for the transport tests."""

from __future__ import annotations

import ssl
from functools import cache

from cryptography.hazmat.primitives.asymmetric import ec

from cluster.foundation.security.certificates import Certificate, CertificateAuthority, key_fingerprint
from cluster.foundation.security.tls import PeerContexts, newcomer_context, peer_contexts
from cluster.ids import NodeId
from cluster.node.transport.authentication import PeerAuthenticator
from tests.node.transport.recorder import CLUSTER

AUTHORITY = CertificateAuthority.create()
FOREIGN = CertificateAuthority.create()
"""That of another cluster."""


@cache
def key_of(name: str) -> ec.EllipticCurvePrivateKey:
    """The key of a node, or of a thief."""
    return ec.generate_private_key(ec.SECP256R1())


REGISTERED = ("n1", "n2", "n3")


def registered_key(node: NodeId) -> bytes:
    """What the registry says."""
    return key_fingerprint(key_of(node)) if node in REGISTERED else b""


def certificate(
    name: str, *, key: str = "", authority: CertificateAuthority = AUTHORITY, cluster_id: str = CLUSTER
) -> Certificate:
    return authority.sign_node(cluster_id, name, key_of(key or name))


def contexts(own: Certificate) -> PeerContexts:
    return peer_contexts(own, AUTHORITY.certificate_pem)


def proof(name: str) -> PeerAuthenticator:
    """What the node with this name proves itself with."""
    return PeerAuthenticator(contexts(certificate(name)), CLUSTER, registered_key)


def without_certificate() -> ssl.SSLContext:
    return newcomer_context(AUTHORITY.certificate_pem)
