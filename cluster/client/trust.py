"""The certificate authorities (CAs) with which a client verifies gateways.

Invariant: a client trusts the CAs that it is given, and no others. Only a client without any uses the system's trust store.
"""

from __future__ import annotations

import re
import ssl
from typing import Final

from cluster.foundation.text_files import plain_pem

CLUSTER_AUTHORITY: Final = ((("commonName", "Moot cluster"),),)
"""The subject of every cluster's own CA certificate; see `cluster.foundation.security.certificates`."""
_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


def cluster_authorities(ca: str) -> str:
    """Return those of the certificates (PEM) that are a cluster's own CA."""
    return "".join(f"{each}\n" for each in _CERTIFICATE.findall(plain_pem(ca)) if _is_cluster_authority(each))


def _is_cluster_authority(certificate: str) -> bool:
    store = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    store.load_verify_locations(cadata=certificate)
    return any(each["subject"] == CLUSTER_AUTHORITY for each in store.get_ca_certs())


def trusted_certificates(ca: str) -> str:
    """Return the trusted certificates (PEM), for a runtime such as Node.js that ignores the system's trust store."""
    if ca:
        return plain_pem(ca)
    system = ssl.create_default_context().get_ca_certs(binary_form=True)
    return "".join(map(ssl.DER_cert_to_PEM_cert, system))


def tls_context(ca: str | None, *, names: bool = True) -> ssl.SSLContext:
    """Create a client TLS context.

    ca: CA certificates (PEM); empty for the system's trust store, and None to accept any certificate.
    names: whether to verify the server's host name.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    context.check_hostname = names and ca is not None
    if ca is None:
        context.verify_mode = ssl.CERT_NONE
    elif not ca:
        context.load_default_certs()
    else:
        context.load_verify_locations(cadata=plain_pem(ca))
        if all(each["subject"] == CLUSTER_AUTHORITY for each in context.get_ca_certs()):
            # All cluster keys use this curve. With OpenSSL's default list, a handshake costs both sides four times as much.
            context.set_ecdh_curve("prime256v1")
    return context
