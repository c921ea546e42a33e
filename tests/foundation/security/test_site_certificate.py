"""Tests for a site's certificate: which clients get it, and which roots vouch for it."""

import ssl

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from cluster.foundation.security.certificates import VALID_FROM, VALID_UNTIL, Certificate, CertificateAuthority
from cluster.foundation.security.site_certificate import SiteCertificate

AUTHORITY = CertificateAuthority.create()


@pytest.fixture
def system_roots(monkeypatch):
    """The system's trust store, as a list of certificates in PEM."""
    roots = []
    monkeypatch.setattr(ssl.SSLContext, "load_default_certs", lambda context, purpose: None)
    monkeypatch.setattr(
        ssl.SSLContext, "get_ca_certs", lambda context, binary_form: [ssl.PEM_cert_to_DER_cert(each.decode()) for each in roots]
    )
    return roots


def test_a_certificate_serves_the_names_and_addresses_that_it_lists(system_roots):
    site = SiteCertificate(AUTHORITY.sign_gateway("c1", "n1", ["App.example", "*.web.example", "localhost", "192.0.2.1"]))
    served = ["app.example", "APP.example.", "x.web.example", "192.0.2.1", None]
    others = ["n1", "localhost", "x.app.example", "web.example", "x.y.web.example"]
    assert [name for name in served + others if site.serves(name)] == served


@pytest.mark.parametrize("source", ["chain", "system", "nowhere"])
def test_the_root_comes_from_the_chain_or_the_system(system_roots, source):
    root = AUTHORITY.certificate_pem
    signed = AUTHORITY.sign_gateway("c1", "n1", ["app.example"])
    chain = signed.certificate + (root if source == "chain" else b"")
    if source == "system":
        system_roots.append(root)
    assert SiteCertificate(Certificate(chain, signed.key)).roots == ("" if source == "nowhere" else root.decode())


def test_only_a_self_signed_certificate_is_a_root(system_roots):
    key = ec.generate_private_key(ec.SECP256R1())

    def issue(subject, issuer):
        names = [x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, each)]) for each in (issuer, subject)]
        builder = x509.CertificateBuilder(*names, key.public_key(), 1, VALID_FROM, VALID_UNTIL)
        return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)

    system_roots += [issue("other root", "other root"), issue("root", "root")]
    chain = issue("app.example", "intermediate") + issue("intermediate", "root")
    site = SiteCertificate(Certificate(chain, key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())))
    assert site.roots == system_roots[1].decode()
