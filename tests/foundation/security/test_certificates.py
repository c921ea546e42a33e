"""Tests that certificates authenticate a name and a key, both in TLS and on the peer port."""

from __future__ import annotations

import asyncio
import ssl

import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from cluster.foundation.security.certificates import (
    CertificateAuthority,
    certificate_fingerprint,
    key_fingerprint,
    node_uri,
    proof_of,
)
from cluster.foundation.security.secrets import Secrets
from cluster.foundation.security.tls import PeerContexts, gateway_context, peer_contexts, show

KEY = ec.generate_private_key(ec.SECP256R1())
AUTHORITY = CertificateAuthority.create()
FOREIGN = CertificateAuthority.create()


def contexts(authority: CertificateAuthority, name: str = "n1", trusted: CertificateAuthority = AUTHORITY) -> PeerContexts:
    return peer_contexts(authority.sign_node("c1", name, KEY), trusted.certificate_pem)


async def certificates_seen(
    accepting: ssl.SSLContext, dialling: ssl.SSLContext, host: str | None = None
) -> tuple[bytes, bytes]:
    """The certificates that the two ends of a connection show each other."""
    shown: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        shown.set_result(writer.get_extra_info("ssl_object").getpeercert(binary_form=True) or b"")
        writer.write(b"x")
        await reader.read()
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=accepting)
    port = server.sockets[0].getsockname()[1]
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=dialling, server_hostname=host)
        assert await reader.readexactly(1) == b"x"
        seen = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        writer.close()
        return await shown, seen
    finally:
        server.close()


async def test_nodes_prove_their_names_and_keys_to_each_other() -> None:
    theirs, ours = await certificates_seen(contexts(AUTHORITY, "n1").accepting, contexts(AUTHORITY, "n2").dialling)
    for seen, name in ((theirs, "n2"), (ours, "n1")):
        proof = proof_of(seen)
        assert proof is not None
        assert proof.uri == node_uri("c1", name)
        assert proof.key == key_fingerprint(KEY)


async def test_a_server_of_another_authority_is_refused() -> None:
    with pytest.raises(ssl.SSLCertVerificationError):
        await certificates_seen(contexts(FOREIGN).accepting, contexts(AUTHORITY).dialling)


async def test_a_client_that_trusts_an_older_ca_also_verifies_nodes_of_the_newest() -> None:
    """Also if it was replaced several times, and in both directions: each side may be the one that was away."""
    oldest = Secrets.create()
    newest = oldest.successor(1, 0).successor(2, 0).successor(3, 0)
    former = b"".join(each.authority for each in newest.former)
    new = peer_contexts(newest.sign_node("c1", "n1", KEY), newest.authority.certificate_pem, former)
    old = peer_contexts(oldest.sign_node("c1", "n2", KEY), oldest.authority.certificate_pem)
    for accepting, dialling, names in ((new, old, ("n2", "n1")), (old, new, ("n1", "n2"))):
        shown = await certificates_seen(accepting.accepting, dialling.dialling)
        proofs = [proof_of(each, newest.authority.certificate_pem) for each in shown]
        assert [(each.uri, each.current) for each in proofs if each] == [(node_uri("c1", name), name == "n1") for name in names]
    with pytest.raises(ssl.SSLCertVerificationError):
        await certificates_seen(contexts(FOREIGN).accepting, old.dialling)


async def test_a_caller_without_a_certificate_is_admitted_to_introduce_itself() -> None:
    bare = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    bare.check_hostname = False
    bare.load_verify_locations(cadata=AUTHORITY.certificate_pem.decode())
    theirs, _ = await certificates_seen(contexts(AUTHORITY).accepting, bare)
    assert theirs == b""


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "moot.example"])
async def test_clients_check_the_address_of_a_gateway(host: str) -> None:
    gateway = gateway_context(AUTHORITY.sign_gateway("c1", "n1", ["127.0.0.1", "::1", "localhost", "moot.example"]))
    client = ssl.create_default_context(cadata=AUTHORITY.certificate_pem.decode())
    _, seen = await certificates_seen(gateway, client, host)
    proof = proof_of(seen)
    assert proof is not None
    assert proof.uri == "moot://c1/gateway/n1", "which is no node"
    with pytest.raises(ssl.SSLCertVerificationError):
        await certificates_seen(gateway, client, "other.example")


DAY_S = 86_400


async def test_clients_keep_working_for_30_days_after_a_planned_rotation() -> None:
    old = Secrets.create()
    client = ssl.create_default_context(cadata=old.authority.certificate_pem.decode())
    context = gateway_context(old.sign_gateway("c1", "n1", ["localhost"], 0))

    async def reached(secrets: Secrets, day: int) -> bool:
        show(secrets.sign_gateway("c1", "n1", ["localhost"], day * DAY_S), context)
        newest = ssl.create_default_context(cadata=secrets.authority.certificate_pem.decode())
        assert await certificates_seen(context, newest, "localhost")
        try:
            return bool(await certificates_seen(context, client, "localhost"))
        except ssl.SSLCertVerificationError:
            return False

    planned = old.successor(1, 0).successor(2, 10 * DAY_S)
    assert [await reached(planned, day) for day in (10, 29, 30)] == [True, True, False]
    assert not await reached(planned.successor(3, 11 * DAY_S, stolen=True), 11)


def test_anything_but_a_cluster_certificate_authenticates_nothing() -> None:
    authority = ssl.PEM_cert_to_DER_cert(AUTHORITY.certificate_pem.decode())
    assert proof_of(authority) is None
    assert proof_of(b"garbage") is None


def test_fingerprints_distinguish_certificate_authorities() -> None:
    assert certificate_fingerprint(AUTHORITY.certificate_pem) != certificate_fingerprint(FOREIGN.certificate_pem)
    with pytest.raises(ValueError, match="PEM"):
        certificate_fingerprint(b"garbage")
