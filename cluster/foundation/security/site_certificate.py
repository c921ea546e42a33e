"""A site's certificate: one that an external CA has issued for the client port."""

from __future__ import annotations

import ssl
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from cluster.foundation.security.certificates import Certificate
from cluster.foundation.security.tls import gateway_context

LOCAL_NAME: Final = "localhost"
"""The name by which any client can request the cluster's certificate, as `moot --node-data` and Prometheus do."""


class SiteCertificate:
    """One version of a site's certificate. The constructor raises OSError or ValueError.

    context: the TLS context that presents it.
    roots: its root certificates (PEM), if the chain or the system's trust store contains them.
    """

    def __init__(self, certificate: Certificate) -> None:
        self.context = gateway_context(certificate)
        chain = x509.load_pem_x509_certificates(certificate.certificate)
        self.roots = _roots_of(chain)

        listed: list[x509.GeneralName] = []
        for extension in chain[0].extensions:
            if isinstance(extension.value, x509.SubjectAlternativeName):
                listed.extend(extension.value)

        names = [each.value for each in listed if isinstance(each, x509.DNSName)]
        common = [str(each.value) for each in chain[0].subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
        self._names = {name.lower() for name in names or common}  # OpenSSL also falls back to the common name
        self._addresses = {str(each.value) for each in listed if isinstance(each, x509.IPAddress)}

    def serves(self, requested: str | None) -> bool:
        """Whether a client that sends this Server Name Indication (SNI) gets this certificate instead of the cluster's.

        A client that dials an IP address sends none. The socket does not tell which address it dialed, because a load balancer
        or NAT may be in between.
        """
        if not requested:
            return bool(self._addresses)
        name = requested.lower().removesuffix(".")
        wildcard = f"*.{name.partition('.')[2]}"
        return name != LOCAL_NAME and (name in self._names or wildcard in self._names or name in self._addresses)


def _roots_of(chain: list[x509.Certificate]) -> str:
    issuers = {each.issuer.public_bytes() for each in chain}
    system = ssl.create_default_context().get_ca_certs(binary_form=True)
    # Parse only likely candidates, because `cryptography` objects to some of the old roots in common trust stores.
    candidates = [x509.load_der_x509_certificate(der) for der in system if any(issuer in der for issuer in issuers)]
    roots = [each for each in (*chain, *candidates) if each.subject == each.issuer and each.subject.public_bytes() in issuers]
    return "".join(root.public_bytes(Encoding.PEM).decode() for root in dict.fromkeys(roots))
