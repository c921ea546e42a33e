"""The certificate authorities (CAs) with which a client verifies gateways."""

from __future__ import annotations

import ssl
from dataclasses import dataclass
from typing import Final

from cluster.foundation.text_files import plain_pem

CLUSTER_AUTHORITY: Final = ((("commonName", "Moot cluster"),),)
"""The subject of every cluster's own CA certificate; see `cluster.foundation.security.certificates`."""


@dataclass(frozen=True, slots=True)
class Trust:
    """The CAs that a client trusts.

    ca: CA certificates (PEM); empty for the system's trust store.
    from_context: whether `ca` comes from a context. A cluster's own CA then adds to the system's trust store instead of
        replacing it, because the context must keep working when a site's certificate takes over one of its addresses.
    """

    ca: str = ""
    from_context: bool = False

    def includes_system(self) -> bool:
        """Whether the system's trust store is trusted."""
        return not self.ca or (self.from_context and self.includes_cluster())

    def includes_cluster(self) -> bool:
        """Whether a cluster's own CA is trusted."""
        store = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if self.ca:
            store.load_verify_locations(cadata=plain_pem(self.ca))
        return any(each["subject"] == CLUSTER_AUTHORITY for each in store.get_ca_certs())

    def bundle(self) -> str:
        """Return the trusted certificates (PEM), for a runtime such as Node.js that ignores the system's trust store."""
        system = ssl.create_default_context().get_ca_certs(binary_form=True) if self.includes_system() else []
        return plain_pem(self.ca) + "".join(map(ssl.DER_cert_to_PEM_cert, system))


def tls_context(trust: Trust | None, *, names: bool = True) -> ssl.SSLContext:
    """Create a client TLS context.

    trust: None to accept any certificate.
    names: whether to verify the server's host name.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    context.check_hostname = names and trust is not None
    if trust is None:
        context.verify_mode = ssl.CERT_NONE
        return context

    if trust.ca:
        context.load_verify_locations(cadata=plain_pem(trust.ca))
        if all(each["subject"] == CLUSTER_AUTHORITY for each in context.get_ca_certs()):
            # All cluster keys use this curve. With OpenSSL's default list, a handshake costs both sides four times as much.
            context.set_ecdh_curve("prime256v1")
    if trust.includes_system():
        context.load_default_certs()
    return context
