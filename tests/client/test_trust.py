"""Tests which servers receive the token of a context, and when the client warns."""

import ssl
from dataclasses import replace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from cluster.client import HandshakeFailed, connect
from cluster.client.context_file import Context, ContextInvalid
from cluster.client.contexts import Contexts
from cluster.client.trust import Trust, tls_context
from cluster.foundation.security import certificates
from cluster.foundation.security.secrets import Secrets
from tests.cli.terminal import called
from tests.client.secure_gateway import secure_gateway


def pem_of(secrets):
    return secrets.authority.certificate_pem.decode()


@pytest.fixture
def public(tmp_path, monkeypatch):
    """The secrets of a server whose CA is no cluster's, and is the only one in the system's trust store."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=Public CA")
    root = certificates._authority(name, name, key).sign(key, hashes.SHA256())
    secrets = replace(Secrets.create(), authority=certificates.CertificateAuthority(root, key))
    (tmp_path / "system.pem").write_text(pem_of(secrets))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "system.pem"))
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path / "none"))
    return secrets


@pytest.mark.parametrize(
    ("server", "listed", "cluster_only", "outcome"),
    [
        ("cluster", ["cluster"], False, "silent"),
        ("cluster", ["public", "cluster"], True, "silent"),
        ("public", ["cluster"], False, "warns"),
        ("public", ["cluster", "public"], False, "silent"),
        ("public", [], False, "silent"),
        ("public", ["cluster"], True, "rejected"),
        ("public", ["cluster", "public"], True, "rejected"),
    ],
)
async def test_a_context_trusts_what_the_manual_says(public, tmp_path, caplog, server, listed, cluster_only, outcome):
    secrets = {"cluster": Secrets.create(), "public": public}
    ca = "".join(pem_of(secrets[name]) for name in listed)
    file = tmp_path / "context.toml"
    async with secure_gateway(secrets=secrets[server]) as gateway:
        context = Context((gateway.address,), ca, gateway.token(), cluster_only=cluster_only)
        context.save(file)
        if outcome == "rejected":
            with pytest.raises(HandshakeFailed, match="cluster_only"):
                async with connect(context=file):
                    pass
        else:
            for _ in range(2):
                async with connect(context=file) as client:
                    assert client.address == gateway.address

    assert caplog.text.count(f"{gateway.address} receives your token") == (outcome == "warns")
    assert (pem_of(public) in context.trust.bundle()) == (not cluster_only), "Node.js workers trust the same CAs"


@pytest.mark.parametrize(("value", "cause"), [("true", "the cluster's own CA"), ('"yes"', "true or false")])
def test_an_option_that_cannot_work_is_rejected(public, value, cause):
    text = Context(("db.example:7400",), pem_of(public), "token").encode() + f"cluster_only = {value}"
    with pytest.raises(ContextInvalid, match=cause):
        Context.decode(text, "context.toml")


@pytest.mark.parametrize(("in_file", "options"), [(True, []), (False, ["--cluster-only"]), (False, [])])
def test_a_saved_context_has_the_option_of_its_file_or_command(tmp_path, in_file, options):
    Context(("db.example:7400",), pem_of(Secrets.create()), "token", cluster_only=in_file).save(tmp_path / "a.toml")
    done = called("context", "add", "prod", "--from", "a.toml", *options, cwd=tmp_path, XDG_CONFIG_HOME=str(tmp_path))
    assert done.code == 0, done.err
    assert Contexts(tmp_path / "moot").load("prod").cluster_only == (in_file or bool(options))


def test_a_bundle_includes_a_cluster_if_any_of_its_authorities_is_one(public):
    own = pem_of(Secrets.create())
    assert [Trust(ca).includes_cluster() for ca in ("", pem_of(public), pem_of(public) + own)] == [False, False, True]


@pytest.mark.parametrize(("has_trust", "names"), [(True, True), (True, False), (False, True), (False, False)])
def test_host_names_are_verified_only_on_request_and_with_a_trusted_authority(public, has_trust, names):
    context = tls_context(Trust(pem_of(public)) if has_trust else None, names=names)
    assert (context.verify_mode == ssl.CERT_REQUIRED, context.check_hostname) == (has_trust, has_trust and names)
