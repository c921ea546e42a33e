"""The certificate authorities (CAs) with which a client verifies gateways."""

from __future__ import annotations

import base64
import logging
import re
import ssl
import sys
from dataclasses import dataclass
from typing import Final

from cluster.foundation.text_files import plain_pem

logger = logging.getLogger(__name__)

CLUSTER_AUTHORITY: Final = ((("commonName", "Moot cluster"),),)
"""The subject of every cluster's own CA certificate; see `cluster.foundation.security.certificates`."""
_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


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
        system = []
        if self.includes_system():
            system = ssl.create_default_context().get_ca_certs(binary_form=True)
        return plain_pem(self.ca) + "".join(map(ssl.DER_cert_to_PEM_cert, system))


class Verifier:
    """The TLS context for one `Trust`, which all clients of a process share.

    It warns once if a context has the cluster's CA, but only the system's trust store vouches for a server.
    """

    def __init__(self, trust: Trust) -> None:
        self.context = tls_context(trust)
        self._named = "".join(trust.ca.split())
        self._may_warn = bool(trust.ca) and trust.includes_system()

    def note_handshake(self, address: str, connection: ssl.SSLObject) -> None:
        """Check which CA has vouched for the server at `address`."""
        if not self._may_warn:
            return
        if any(base64.b64encode(each).decode() in self._named for each in _verified_chain(connection)):
            return
        self._may_warn = False
        logger.warning(
            "%s receives your token, but only the system's CAs vouch for it, not the context's; to reject such servers, set "
            "cluster_only = true in the context; if this one is yours, add its root certificate to the context's ca",
            address,
        )


def cluster_authorities(ca: str) -> str:
    """Return those of the certificates (PEM) that are a cluster's own CA."""
    return "".join(f"{each}\n" for each in _CERTIFICATE.findall(plain_pem(ca)) if Trust(each).includes_cluster())


def _verified_chain(connection: ssl.SSLObject) -> list[bytes]:
    """Return the certificates (DER) from the server's own to the trusted root."""
    if sys.version_info >= (3, 13):
        return connection.get_verified_chain()
    chain = connection._sslobj.get_verified_chain()  # type: ignore[attr-defined]  # public from Python 3.13 on
    return [ssl.PEM_cert_to_DER_cert(each.public_bytes()) for each in chain]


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
