"""Tests for a client-facing certificate from a public CA, which external tools renew while the node runs."""

from __future__ import annotations

import ssl
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, NoEncryption, PrivateFormat

from cluster.errors import ConfigurationInvalid
from cluster.foundation.config import NodeConfig
from cluster.foundation.security.certificates import VALID_FROM, VALID_UNTIL, CertificateAuthority
from cluster.foundation.security.host_certificates import HostCertificates
from cluster.foundation.security.tls import gateway_context
from cluster.node.security import ClientCertificate

OWN = CertificateAuthority.create().sign_gateway("c1", "n1", ["localhost"])


def write(config: NodeConfig, key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey, *, until: datetime = VALID_UNTIL) -> bytes:
    """Write a certificate with this key; returns it as clients see it."""
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "moot.example")])
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, VALID_FROM, until)
    certificate = builder.sign(key, hashes.SHA256())
    Path(config.client_certificate).write_bytes(certificate.public_bytes(Encoding.PEM))
    Path(config.client_key).write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    return certificate.public_bytes(Encoding.DER)


def seen_by_a_client(context: ssl.SSLContext, name: str | None = "moot.example") -> bytes | None:
    """The certificate that a new connection gets. name: the one that the client asks for."""
    anybody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    anybody.check_hostname = False
    anybody.verify_mode = ssl.CERT_NONE
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = context.wrap_bio(up, down, server_side=True)
    client = anybody.wrap_bio(down, up, server_hostname=name)
    for side in (client, server, client):
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            continue
    return client.getpeercert(binary_form=True)


@pytest.fixture(name="config")
def configuration(tmp_path: Path) -> NodeConfig:
    files = {"client_certificate": str(tmp_path / "chain.pem"), "client_key": str(tmp_path / "key.pem")}
    return NodeConfig(node_id="n1", data_dir=str(tmp_path), **files)


def test_new_connections_get_a_renewed_certificate_also_with_another_type_of_key(config: NodeConfig) -> None:
    first = write(config, rsa.generate_private_key(65537, 2048))
    certificate = ClientCertificate(config)
    context = certificate.context_beside(gateway_context(OWN))
    assert seen_by_a_client(context) == first
    second = write(config, ec.generate_private_key(ec.SECP256R1()))
    assert seen_by_a_client(context) == first
    certificate.renew()
    assert seen_by_a_client(context) == second
    assert seen_by_a_client(context, "localhost") == ssl.PEM_cert_to_DER_cert(OWN.certificate.decode())


@pytest.mark.slow
def test_an_expired_certificate_is_named(config: NodeConfig, caplog: pytest.LogCaptureFixture) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    write(config, key)
    certificate = ClientCertificate(config)
    assert certificate.expires_s == VALID_UNTIL.timestamp()
    assert caplog.text == ""
    write(config, key, until=VALID_FROM + timedelta(days=1))
    certificate.renew()
    assert certificate.expires_s == (VALID_FROM + timedelta(days=1)).timestamp()
    assert "has expired" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("listed", "of_site", "of_cluster"),
    [
        (["App.example"], ["app.example", "APP.example", "app.example."], [None, "n1.example", "x.app.example"]),
        (["*.app.example"], ["x.app.example"], [None, "app.example", "x.y.app.example", "xapp.example"]),
        (["app.example", "localhost", "192.0.2.1"], ["app.example", None], ["localhost", "n1.example"]),
    ],
)
def test_clients_get_the_certificate_only_for_its_current_names(config, listed, of_site, of_cluster) -> None:
    write(config, ec.generate_private_key(ec.SECP256R1()))
    certificate = ClientCertificate(config)
    context = certificate.context_beside(gateway_context(OWN))
    site = CertificateAuthority.create().sign_gateway("c2", "moot.example", listed)
    Path(config.client_certificate).write_bytes(site.certificate)
    Path(config.client_key).write_bytes(site.key)
    certificate.renew()

    for expected, names in ((site, of_site), (OWN, [*of_cluster, "moot.example"])):
        for name in names:
            assert seen_by_a_client(context, name) == ssl.PEM_cert_to_DER_cert(expected.certificate.decode()), name


def test_host_names_of_spaces_keep_their_certificates(config: NodeConfig) -> None:
    site = write(config, ec.generate_private_key(ec.SECP256R1()))
    own, issued = gateway_context(OWN), CertificateAuthority.create().sign_gateway("c1", "n1", ["chat.example"])
    context = ClientCertificate(config).context_beside(own)
    HostCertificates(own, lambda _: issued).serve(["chat.example", "moot.example"])
    assert seen_by_a_client(context, "chat.example") == ssl.PEM_cert_to_DER_cert(issued.certificate.decode())
    assert seen_by_a_client(context, "moot.example") == site


def test_a_renewed_certificate_that_cannot_be_used_is_named_and_the_old_one_stays(
    config: NodeConfig, caplog: pytest.LogCaptureFixture
) -> None:
    first = write(config, ec.generate_private_key(ec.SECP256R1()))
    certificate = ClientCertificate(config)
    context = certificate.context_beside(gateway_context(OWN))
    Path(config.client_certificate).write_text("half a file")
    certificate.renew()
    assert seen_by_a_client(context) == first
    assert "still using the old one" in caplog.text
    second = write(config, ec.generate_private_key(ec.SECP256R1()))
    certificate.renew()
    assert seen_by_a_client(context) == second


def test_a_certificate_that_cannot_be_used_keeps_the_node_from_starting(config: NodeConfig) -> None:
    with pytest.raises(ConfigurationInvalid, match=r"chain\.pem"):
        ClientCertificate(config)


def test_an_encrypted_key_is_refused_without_asking_for_its_password(config: NodeConfig) -> None:
    """At a terminal, the prompt would block the node, even when it reads a renewed key."""
    key = ec.generate_private_key(ec.SECP256R1())
    write(config, key)
    Path(config.client_key).write_bytes(
        key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"secret"))
    )
    with pytest.raises(ConfigurationInvalid, match="unencrypted key"):
        ClientCertificate(config)
