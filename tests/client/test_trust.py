"""Tests which servers receive the token of a context."""

import ssl
from dataclasses import replace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from cluster.client import HandshakeFailed, connect, credentials
from cluster.client.context_file import Context, ContextInvalid
from cluster.client.contexts import Contexts
from cluster.client.trust import cluster_authorities, tls_context, trusted_certificates
from cluster.foundation.security import certificates
from cluster.foundation.security.secrets import Secrets
from tests.cli.scripted import scripted, typed
from tests.cli.terminal import called
from tests.client.secure_gateway import secure_gateway

CLUSTER_ONLY = "cluster_only = true"
"""What release 0.8.0 wrote for `--cluster-only`."""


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
    credentials._trusting.cache_clear()
    yield secrets
    credentials._trusting.cache_clear()


@pytest.mark.parametrize(
    ("server", "listed", "line", "is_trusted"),
    [
        ("cluster", ["cluster"], "", True),
        ("cluster", ["public", "cluster"], CLUSTER_ONLY, True),
        ("cluster", [], "", False),
        ("public", ["cluster"], "", False),
        ("public", ["cluster"], "cluster_only = false", False),
        ("public", ["cluster", "public"], "", True),
        ("public", ["cluster", "public"], CLUSTER_ONLY, False),
        ("public", [], "", True),
    ],
)
async def test_a_context_trusts_what_the_manual_says(public, tmp_path, server, listed, line, is_trusted):
    secrets = {"cluster": Secrets.create(), "public": public}
    ca = "".join(pem_of(secrets[name]) for name in listed)
    file = tmp_path / "context.toml"
    async with secure_gateway(secrets=secrets[server]) as gateway:
        file.write_text(Context((gateway.address,), ca, gateway.token()).encode() + line)
        if is_trusted:
            async with connect(context=file) as client:
                assert client.address == gateway.address
        else:
            with pytest.raises(HandshakeFailed, match="--trust site" if listed else "the cluster's CA"):
                async with connect(context=file):
                    pass

    for_nodejs = trusted_certificates(Context.load(file).ca)
    assert (pem_of(secrets[server]).strip() in for_nodejs) == is_trusted


@pytest.mark.parametrize(("value", "cause"), [("true", "the cluster's own CA"), ('"yes"', "true or false")])
def test_an_option_that_cannot_work_is_rejected(public, value, cause):
    text = Context(("db.example:7400",), pem_of(public), "token").encode() + f"cluster_only = {value}"
    with pytest.raises(ContextInvalid, match=cause):
        Context.decode(text, "context.toml")


def test_a_saved_context_trusts_no_more_than_its_file(public, tmp_path):
    own = pem_of(Secrets.create())
    (tmp_path / "a.toml").write_text(Context(("db.example:7400",), own + pem_of(public), "token").encode() + CLUSTER_ONLY)
    done = called("context", "add", "prod", "--from", "a.toml", cwd=tmp_path, XDG_CONFIG_HOME=str(tmp_path))
    assert done.code == 0, done.err
    assert Contexts(tmp_path / "moot").load("prod").ca == own.strip()


@pytest.mark.parametrize(("options", "trusted"), [("", ["own"]), ("--trust site", ["own", "site"]), ("--trust system", [])])
async def test_a_new_context_trusts_only_its_cluster_unless_the_operator_asks(public, tmp_path, options, trusted):
    roots = {"own": pem_of(Secrets.create()), "site": pem_of(public)}
    async with scripted("n1") as (node,):
        node.answers["CreateToken"] = [{"token": "a", "gateway_addresses": ["db:7400"], "authority": "".join(roots.values())}]
        done = await typed(node, tmp_path, *f"token create alice@staff --ttl 1h --context a.toml {options}".split())
    assert Context.load(tmp_path / "a.toml").ca == "".join(roots[name] for name in trusted).strip()
    assert ("--trust site" in done.err) == (not options)


def test_the_authority_of_a_cluster_is_told_from_others(public):
    own = pem_of(Secrets.create())
    assert [cluster_authorities(ca) for ca in ("", pem_of(public), pem_of(public) + own)] == ["", "", own]


@pytest.mark.parametrize(("has_trust", "names"), [(True, True), (True, False), (False, True), (False, False)])
def test_host_names_are_verified_only_on_request_and_with_a_trusted_authority(public, has_trust, names):
    context = tls_context(pem_of(public) if has_trust else None, names=names)
    assert (context.verify_mode == ssl.CERT_REQUIRED, context.check_hostname) == (has_trust, has_trust and names)
