"""TLS contexts for the peer port and for clients.

Invariant: the peer port trusts only the cluster's own certificate authorities (CAs), and accepts only TLS 1.3.
"""

from __future__ import annotations

import ssl
import tempfile
from dataclasses import dataclass
from typing import Final

from cluster.foundation.security.certificates import Certificate

ALPN: Final = ["h2", "http/1.1"]


@dataclass(frozen=True, slots=True)
class PeerContexts:
    """The TLS contexts for connections between nodes.

    accepting: for inbound connections. A client certificate is optional, because a joining node has none yet.
    dialling: for outbound connections.
    authority: the cluster's current CA certificate (PEM).
    """

    accepting: ssl.SSLContext
    dialling: ssl.SSLContext
    authority: bytes


def peer_contexts(own: Certificate, authority_pem: bytes, former_pem: bytes = b"") -> PeerContexts:
    """Build the contexts for the peer port. They verify the chain, and the peer handshake checks the node's name.

    own: this node's certificate.
    former_pem: the cluster's earlier CAs, which nodes that missed a rotation still use.
    """
    accepting = _context(ssl.PROTOCOL_TLS_SERVER, own)
    accepting.verify_mode = ssl.CERT_OPTIONAL
    accepting.num_tickets = 0  # sessions are never resumed
    dialling = _context(ssl.PROTOCOL_TLS_CLIENT, own)
    dialling.check_hostname = False  # the certificate has the node's name, not its address
    dialling.set_ecdh_curve("prime256v1")  # OpenSSL's default list of groups takes three times as long
    for context in (accepting, dialling):
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.load_verify_locations(cadata=(authority_pem + former_pem).decode())
    return PeerContexts(accepting, dialling, authority_pem)


def newcomer_context(authority_pem: bytes) -> ssl.SSLContext:
    """Build the context for a joining node without a certificate. The caller checks `authority_pem` against the invitation."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.load_verify_locations(cadata=authority_pem.decode())
    return context


def gateway_context(own: Certificate) -> ssl.SSLContext:
    """Build the context for the client port, where clients authenticate with tokens instead of certificates."""
    context = _context(ssl.PROTOCOL_TLS_SERVER, own)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(ALPN)
    return context


def _context(protocol: int, own: Certificate) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    show(own, context)
    return context


def show(own: Certificate, context: ssl.SSLContext) -> None:
    """Use this certificate for new connections. If it replaces another, both keys must be of the same type.

    Python's ssl loads certificates only from files, so the pair is briefly written to a file that only this user can read.
    """
    with tempfile.NamedTemporaryFile(prefix="moot-", suffix=".pem") as file:
        file.write(own.certificate + own.key)
        file.flush()
        # Without a password argument, OpenSSL prompts on the terminal for an encrypted key, which blocks the whole node.
        context.load_cert_chain(file.name, password="")
