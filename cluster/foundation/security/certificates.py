"""Issuing of node and gateway certificates, and extraction of the identity in a certificate.

Every node holds the key of the cluster's certificate authority (CA) and signs its own certificates at startup. They never
expire: validity depends on whether the registry lists the node and its key, not on a date.

    moot://CLUSTER/node/NAME      for the peer port; NAME must match the name that the node claims
    moot://CLUSTER/gateway/NAME   for clients; not accepted on the peer port
    moot:///router                for the peer port, shared by routers; never authenticates a node

When a CA is replaced, it cross-signs its successor. That certificate is included in node and gateway chains, so a party that
trusts only the old CA can still verify them.

Invariant: a gateway certificate never authenticates a node.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from hashlib import sha256
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

VALID_FROM: Final = datetime(2020, 1, 1, tzinfo=UTC)
VALID_UNTIL: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
"""RFC 5280's value for a certificate without an expiration date. A machine with a wrong clock can still reach its peers."""
ROUTER_URI: Final = "moot:///router"
"""It names no cluster, so that a credential can be issued before the cluster starts."""
NAME_CHARACTERS_MAX: Final = 64
"""The maximum length of an X.509 common name."""


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate and its private key, both in PEM format. The certificate may be followed by its CA chain."""

    certificate: bytes
    key: bytes


@dataclass(frozen=True, slots=True)
class CertificateIdentity:
    """The identity that a certificate from this cluster establishes.

    uri: `moot://CLUSTER/node/NAME` or `moot://CLUSTER/gateway/NAME`.
    key: the fingerprint of the certificate's key.
    current: whether the cluster's current CA signed the certificate. Earlier CAs may be compromised, so a certificate from an
    earlier CA is accepted only if the certificate's key belongs to a registered node.
    certificate: the certificate itself (DER).
    """

    uri: str
    key: bytes
    current: bool = True
    certificate: bytes = field(default=b"", repr=False, compare=False)

    def is_router_of(self, authority_pem: bytes) -> bool:
        """Whether this is a router certificate that this CA signed directly."""
        return self.uri == ROUTER_URI and _is_signed_by(x509.load_der_x509_certificate(self.certificate), authority_pem)

    def counts(self, registered: bytes) -> bool:
        """Whether this authenticates the node that it names. `registered` is that node's key, or empty for a new node."""
        return self.key == registered if registered else self.current

    @property
    def is_node(self) -> bool:
        """Whether the certificate belongs to a node rather than a gateway."""
        return self.uri.split("/")[3:4] == ["node"]


class CertificateAuthority:
    """The cluster's own certificate authority (CA), which signs node and gateway certificates."""

    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
        self._certificate = certificate
        self._key = key

    @classmethod
    def create(cls) -> CertificateAuthority:
        """Create a self-signed CA. It has no path length limit, because each successor is signed by its predecessor."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Moot cluster")])
        return cls(_authority(name, name, key).sign(key, hashes.SHA256()), key)

    @classmethod
    def load(cls, certificate_pem: bytes, key_pem: bytes) -> CertificateAuthority:
        """Load a CA from its PEM certificate and key. Raises ValueError or TypeError."""
        certificate = x509.load_pem_x509_certificate(certificate_pem)
        key = load_pem_private_key(key_pem, None)
        if not isinstance(key, ec.EllipticCurvePrivateKey) or key.public_key() != certificate.public_key():
            raise ValueError("the key does not match the certificate")
        return cls(certificate, key)

    @property
    def certificate_pem(self) -> bytes:
        """The CA certificate, with which clients and joining nodes verify the cluster's certificates."""
        return self._certificate.public_bytes(Encoding.PEM)

    def key_pem(self) -> bytes:
        return key_pem(self._key)

    def sign_successor(self, successor: CertificateAuthority) -> bytes:
        """Cross-sign the CA that replaces this one, and return the certificate in PEM format."""
        certificate = (
            _authority(successor._certificate.subject, self._certificate.subject, successor._key)
            .add_extension(self._identifier, critical=False)
            .sign(self._key, hashes.SHA256())
        )
        return certificate.public_bytes(Encoding.PEM)

    def sign_node(self, cluster_id: str, node: str, key: ec.EllipticCurvePrivateKey) -> Certificate:
        """Issue a node's certificate for the peer port."""
        return self._sign(node_uri(cluster_id, node), node, key, ())

    def sign_router(self) -> Certificate:
        """Issue a router certificate for the peer port, with a new key."""
        return self._sign(ROUTER_URI, "Moot router", ec.generate_private_key(ec.SECP256R1()), ())

    def sign_gateway(self, cluster_id: str, node: str, hosts: Iterable[str]) -> Certificate:
        """Issue a certificate for the client port, with a new key. `hosts` are the names and IP addresses that clients use."""
        names = [_host(each) for each in dict.fromkeys(hosts)]
        key = ec.generate_private_key(ec.SECP256R1())
        return self._sign(f"moot://{cluster_id}/gateway/{node}", node, key, names)

    def _sign(self, uri: str, name: str, key: ec.EllipticCurvePrivateKey, hosts: Iterable[x509.GeneralName]) -> Certificate:
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name[:NAME_CHARACTERS_MAX])])
        usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        certificate = (
            _builder(subject, self._certificate.subject, key)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_usage(signs_certificates=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
            .add_extension(self._identifier, critical=False)
            .add_extension(x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri), *hosts]), critical=False)
            .sign(self._key, hashes.SHA256())
        )
        return Certificate(certificate.public_bytes(Encoding.PEM), key_pem(key))

    @property
    def _identifier(self) -> x509.AuthorityKeyIdentifier:
        """The key identifier, which distinguishes CAs because they all have the same name."""
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())


def node_uri(cluster_id: str, node: str) -> str:
    """Return the URI that a node's certificate must contain on the peer port."""
    return f"moot://{cluster_id}/node/{node}"


def proof_of(certificate_der: bytes, authority_pem: bytes = b"") -> CertificateIdentity | None:
    """Return the identity in a certificate that TLS has verified, or None if it is not a node or gateway certificate.

    authority_pem: the cluster's current CA. Without it, every certificate counts as current.
    """
    try:
        certificate = x509.load_der_x509_certificate(certificate_der)
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (ValueError, x509.ExtensionNotFound):
        return None
    uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    if len(uris) != 1:
        return None
    key = _fingerprint_of(certificate.public_key())  # type: ignore[arg-type]  # nodes have EC keys only
    return CertificateIdentity(uris[0], key, not authority_pem or _is_signed_by(certificate, authority_pem), certificate_der)


def key_fingerprint(key: ec.EllipticCurvePrivateKey) -> bytes:
    """Return the fingerprint by which the registry identifies a node's key: the SHA-256 of the public key."""
    return _fingerprint_of(key.public_key())


def key_pem(key: ec.EllipticCurvePrivateKey | Ed25519PrivateKey) -> bytes:
    """Serialize a private key for storage, without a password."""
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def expires_s(certificates_pem: bytes) -> float:
    """Return the earliest expiration time in a certificate chain, in Unix seconds."""
    return min(each.not_valid_after_utc.timestamp() for each in x509.load_pem_x509_certificates(certificates_pem))


def hosts_of(certificate_pem: bytes) -> list[str]:
    """Return the host names and IP addresses in a gateway certificate."""
    names = x509.load_pem_x509_certificate(certificate_pem).extensions.get_extension_for_class(x509.SubjectAlternativeName)
    return [str(each.value) for each in names.value if isinstance(each, x509.DNSName | x509.IPAddress)]


def certificate_fingerprint(certificate_pem: bytes) -> bytes:
    """Return the SHA-256 of a certificate. An invitation contains the CA's. Raises ValueError."""
    return x509.load_pem_x509_certificate(certificate_pem).fingerprint(hashes.SHA256())


def _is_signed_by(certificate: x509.Certificate, authority_pem: bytes) -> bool:
    try:
        certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(authority_pem))
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True


def _fingerprint_of(key: ec.EllipticCurvePublicKey) -> bytes:
    return sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).digest()


def _builder(subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(VALID_FROM)
        .not_valid_after(VALID_UNTIL)
    )


def _authority(subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey) -> x509.CertificateBuilder:
    return (
        _builder(subject, issuer, key)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(_usage(signs_certificates=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )


def _host(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name.strip("[]")))
    except ValueError:
        return x509.DNSName(name)
