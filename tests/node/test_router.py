"""Tests for a real router in front of a single member, both in this process."""

from __future__ import annotations

import asyncio
import os
import ssl
import time
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from chaos.checkers.routers import holder_of
from chaos.live.processes import until
from cluster.client import connect
from cluster.errors import ConfigurationInvalid, MemberRequired, Unauthenticated, Unavailable, WrongCluster
from cluster.foundation.config import load
from cluster.foundation.security.certificates import proof_of
from cluster.foundation.security.router_credential import RouterCredential, valid_until_s
from cluster.foundation.security.secrets import CLIENTS_GO_ON_S, Secrets
from cluster.foundation.security.tls import peer_contexts
from cluster.ids import router_id
from cluster.node.router.introductions import Introductions
from cluster.router.http.app import TOKEN_PATH
from cluster.tools.local.examples import example
from cluster.tools.local.node_secrets import NodeSecrets
from tests.foundation.security.providers import firebase, jwk, rsa_key
from tests.node.issuer import local_issuer
from tests.node.membership.founding import a_cluster, comes
from tests.node.routers import COUNTER, ROUTER, a_router


async def fetch(url: str, token: str, ca: str, method: str = "GET") -> str:
    def run() -> str:
        request = urllib.request.Request(url, headers={"authorization": f"Bearer {token}"}, method=method)
        with urllib.request.urlopen(request, timeout=20, context=ssl.create_default_context(cadata=ca)) as answer:
            return str(answer.read().decode())

    return await asyncio.to_thread(run)


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        ({"join": None}, "join"),
        ({"host": "0.0.0.0"}, "advertise"),
        ({"secrets_file": "moot.secrets"}, "secrets_file"),
        ({"role": "storage", "data_dir": "data", "router_credential": "file"}, "router_credential"),
    ],
)
def test_settings_that_contradict_the_role_are_rejected(settings: dict[str, Any], field: str) -> None:
    with pytest.raises(ConfigurationInvalid) as raised:
        load(None, {}, ROUTER | settings)
    assert raised.value.details["field"] == field


def test_a_credential_admits_only_routers_and_ends_with_the_grace_period() -> None:
    secrets = Secrets.create()
    text = RouterCredential.issue(secrets, ["localhost"], 0).encode()
    assert secrets.authority.key_pem().decode().splitlines()[2] not in text
    assert secrets.token_key.private_bytes_raw().hex() not in text
    credential = RouterCredential.decode(text.encode(), "file")
    peer, gateway = (
        proof_of(ssl.PEM_cert_to_DER_cert(each.certificate.decode())) for each in (credential.peer, credential.gateway)
    )
    assert peer is not None
    assert gateway is not None
    assert (peer.is_node, gateway.is_node, valid_until_s(secrets, gateway)) == (False, False, 0)
    later = secrets.successor(1, 0), secrets.successor(1, 0, stolen=True), Secrets.create()
    assert [valid_until_s(each, peer) for each in later] == [CLIENTS_GO_ON_S, 0, 0]
    with pytest.raises(ConfigurationInvalid, match="not a valid router credential"):
        RouterCredential.decode(secrets.encode().encode(), "file")


@pytest.mark.slow
async def test_a_router_serves_documents_and_leaves_no_trace(tmp_path: Path) -> None:
    async with (
        a_cluster(tmp_path) as (node, join),
        connect(f"127.0.0.1:{node.config.client_port}", principal="o@x") as operator,
    ):
        await operator.admin("DeploySpace", space="counter", files=COUNTER)
        nodes = node.core.metadata.current.nodes
        async with a_router(join) as (router, address), connect(address, principal="ann@acme") as client:
            await client.create("counter", "a")
            assert (await client.send("counter", "a", "add")).value == 1
            assert client.address == address
            assert [key async for key, _ in client.list("counter")] == ["a"]
            assert [(each.name, each.gateway_address) for each in (await operator.admin("ListNodes")).routers] == [
                ("r1", address)
            ]
            with pytest.raises(MemberRequired, match=operator.address):
                await client.admin("GetStatus")
            async with connect(address, principal="ann@acme", near="counter/a") as direct, asyncio.timeout(60):
                sent = 1
                while direct.address != operator.address:
                    sent += 1
                    assert (await direct.send("counter", "a", "add")).value == sent
        await comes(lambda: not node.core.network.routers.attached)
        turns = node.loop.turns
        await comes(lambda: node.loop.turns > turns + 2)
        assert (holder_of(node, {router.node}), node.core.metadata.current.nodes) == ("", nodes)


@pytest.mark.slow
async def test_a_router_catches_up_as_it_attaches_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first heartbeat reopens its watches, so it must already know which tokens were revoked in its absence."""
    async with (
        a_cluster(tmp_path) as (node, join),
        connect(f"127.0.0.1:{node.config.client_port}", principal="o@x") as operator,
        a_router(join) as (router, _),
    ):
        behind: list[int] = []
        await comes(lambda: router.node in node.core.network.routers.connected)
        with monkeypatch.context() as outage:
            outage.setattr(node.network.router_server, "_routers_max", 0)
            node.core.network.forget_router(router.node)
            await comes(lambda: not router.core.connected)
            await operator.admin("DeploySpace", space="counter", files=COUNTER)
            missed, known = node.core.metadata.current.version, router.core.metadata
            monkeypatch.setattr(
                router.core.metadata_sync, "note_peer_version", lambda *_: behind.append(missed - known.current.version)
            )
        await comes(lambda: bool(behind))
        assert behind[0] <= 0


@pytest.mark.slow
async def test_a_router_fetches_only_the_code_that_is_served(tmp_path: Path) -> None:
    async with (
        a_cluster(tmp_path) as (node, join),
        connect(f"127.0.0.1:{node.config.client_port}", principal="o@x") as operator,
    ):

        async def deploy(number: int) -> bytes:
            content = example("counter").read_bytes() + b"# %d\n" % number
            await operator.admin("DeploySpace", space="counter", files=[{"path": "counter.py", "content": content}])
            return node.core.metadata.current.spaces[0].code_hash

        replaced, current = await deploy(1), await deploy(2)
        async with a_router(join) as (router, _):
            await comes(lambda: router.core.code.bundles.get(current) is not None)
            latest = await deploy(3)
            await comes(lambda: router.core.code.bundles.get(latest) is not None)
            assert router.core.code.bundles.get(replaced) is None


@pytest.mark.slow
async def test_a_secure_router_follows_new_keys_until_its_credential_is_revoked(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, init="secure") as (node, join), local_issuer() as issuer:
        own, file, member = NodeSecrets(tmp_path / "n1"), tmp_path / "credential", f"127.0.0.1:{node.config.client_port}"
        assert own.secrets is not None
        ca, provider = own.secrets.authority.certificate_pem.decode(), firebase(issuer.base)
        file.write_text(RouterCredential.issue(own.secrets, ["127.0.0.1"], time.time()).encode())
        issuer.pages = provider.pages
        with pytest.raises(ConfigurationInvalid, match="set router_credential"):
            await a_router(join).__aenter__()

        async def add(address: str, token: str) -> Any:
            async with connect(address, token=token, ca=ca) as client:
                return (await client.send("counter", "a", "add")).value

        async with connect(member, token=own.token(""), ca=ca) as operator:
            await operator.admin("DeploySpace", space="counter", files=COUNTER)
            await operator.admin("AddAuthority", name="acme", issuer=provider.issuer, audience=provider.audience, ca=issuer.ca)
            await operator.create("counter", "a")
            async with a_router(join, router_credential=file) as (router, address):
                assert "moot_client_streams" in await fetch(f"https://{address}/-/metrics", own.token("")(), ca)
                page_token = await fetch(f"https://{address}/counter/a{TOKEN_PATH}", own.token("")(), ca, "POST")
                assert await add(address, page_token) == 1
                with pytest.raises(Unauthenticated):
                    await add(member, page_token)

                provider.key_set["keys"].append(jwk(rsa_key(), "new", "RS256"))
                token = provider.token(int(time.time()), header={"kid": "new"})
                assert await until(lambda: add(address, token), "the issuer's new key is accepted") == 2

                await operator.admin("RotateSecrets")
                token = NodeSecrets(tmp_path / "n1").token("")()
                assert await until(lambda: add(address, token), "the cluster's new key is accepted") == 3

                await operator.admin("RotateSecrets", stolen=True)
                with pytest.raises(ConfigurationInvalid, match="revoked"):
                    await asyncio.wait_for(router.wait(), 60)
                assert not node.core.network.routers.attached


@pytest.mark.slow
async def test_a_router_of_a_lost_cluster_says_what_it_needs(tmp_path: Path) -> None:
    config = load(None, {}, ROUTER)
    async with a_cluster(tmp_path / "old") as (old, _), a_cluster(tmp_path / "new") as (new, _):
        introductions = Introductions(config, router_id("r1", os.urandom), None)
        await introductions.find("127.0.0.1", old.config.peer_port)
        with pytest.raises(WrongCluster, match="if the cluster was restored, restart this router"):
            await introductions.find("127.0.0.1", new.config.peer_port)
    stale = RouterCredential.issue(Secrets.create(), ["127.0.0.1"], time.time())
    async with a_cluster(tmp_path / "secure", init="secure") as (new, _):
        introductions = Introductions(config, router_id("r1", os.urandom), peer_contexts(stale.peer, stale.authority).dialling)
        with pytest.raises(Unavailable, match=r"with a new credential \(`moot secrets router`"):
            await introductions.find("127.0.0.1", new.config.peer_port)
