"""Tests that nodes and routers pass documents only the selected claims of the caller's own token, on every transport."""

import asyncio
import json
import os
import ssl
import subprocess
import time
from contextlib import asynccontextmanager, closing
from functools import partial
from http.client import HTTPSConnection
from pathlib import Path

import pytest
from websockets.asyncio.client import connect as open_websocket

from cluster import sync
from cluster.client import connect
from cluster.client.client import DOCUMENTS_SERVICE
from cluster.client.connection import token_refresh
from cluster.documents.deploy.bundle import from_source
from cluster.errors import ClusterError, UnknownDocument
from cluster.foundation.security.router_credential import RouterCredential
from cluster.foundation.session.identity import new_identity
from cluster.tools.local.node_secrets import NodeSecrets
from cluster.v1 import documents_pb2 as wire
from tests.foundation.security.providers import auth0
from tests.node.membership.founding import a_cluster
from tests.node.routers import a_router
from tests.node.secure_cluster import client_of
from tests.router.auth.guest_token import TOKEN
from tests.router.javascript import NODE, STATIC
from tests.tools.devserver.serving import serving

SOURCE = """
from moot import Command, Document, Identity, Principal, field, on, read

class Desk(Document, guests=True, on_missing="create"):
    seen: str = field.public("")

    @read.gate
    def admits(self, who: Principal) -> bool:
        return bool(self.seen) or who.authority == "node"

    @on.identify
    def identified(self, ctx: Command, user: Identity) -> None:
        self.seen = user.email + ":" + ",".join(user.groups)
"""
DESK = from_source(SOURCE).encode()
PROVIDER = auth0("https://127.0.0.1")  # never contacted, because the operator supplies its keys
SELECTION = {"email_if": ["email_verified"], "groups_claim": "groups", "groups": ["leads", "desk-*"]}
FORGED = {"email": "boss@example.org", "expires_ms": 2**42, "groups": ["leads"], "issued_ms": 1}


def login(*groups, **claims):
    usual = {"email": "Ann@Example.org", "email_verified": True, "groups": groups}
    return PROVIDER.token(int(time.time()), **usual | claims)


async def select(operator, **selection):
    keys = json.dumps(PROVIDER.key_set).encode()
    await operator.admin(
        "AddAuthority", name="acme", issuer=PROVIDER.issuer, audience=PROVIDER.audience, keys=keys, **selection
    )


async def seen(client, key="a"):
    return (await client.read("desk", key)).value["seen"]


def secrets_of(node):
    return NodeSecrets(Path(node.config.data_dir)).secrets


@asynccontextmanager
async def a_desk(folder):
    async with a_cluster(folder, init="secure") as (node, join), client_of(node) as operator:
        await select(operator, **SELECTION)
        await operator.admin("DeploySpace", space="desk", bundle=DESK)
        await operator.create("desk", "a")
        yield node, join, operator


async def by_session(node, address, token, named):
    async with client_of(node, token, address) as client:
        await client.identify("desk", "a", **named)


async def by_shared_stream(node, address, token, named):
    async with client_of(node, login("desk-parent", sub="parent"), address) as client:
        await client.acting_as(token=token).identify("desk", "a", **named)


async def by_unary_call(node, address, token, named):
    async with client_of(node, token, address) as client:
        await send(client, json.dumps(named).encode() if named else b"")


async def send(client, payload, key=b""):
    document = wire.Document(space="desk", key="a")
    request = wire.SendRequest(document=document, channel="-identify", payload=payload, idempotency_key=key)
    return await client.call(DOCUMENTS_SERVICE, "Send", request, wire.SendResponse)


async def by_websocket(node, address, token, named):
    trust = ssl.create_default_context(cadata=secrets_of(node).authority.certificate_pem.decode())
    return await identify_at(f"wss://{address}", token, named, trust)


async def identify_at(origin, token, named, trust=None):
    async with open_websocket(f"{origin}/-/session", ssl=trust, subprotocols=["moot.v1"], proxy=None) as socket:
        session = new_identity(int(time.time() * 1000), os.urandom(10)).hex()
        await socket.send(json.dumps({"open": {"session": session}, "metadata": {"authorization": f"Bearer {token}"}}))
        assert "opened" in json.loads(await socket.recv())
        message = {"document": {"space": "desk", "key": "a"}, "send": {"channel": "-identify", "payload": named}}
        await socket.send(json.dumps({"operations": [{"id": 1, **message}]}))
        (event,) = json.loads(await socket.recv())["events"]
        return event["reply"].get("error", {}).get("reason")


async def reason_of(call):
    try:
        return await call
    except ClusterError as error:
        return error.reason


@pytest.mark.slow
async def test_claims_come_only_from_the_callers_own_token(tmp_path):
    async with a_desk(tmp_path) as (node, join, operator):
        await operator.admin("GrantRole", principal="shop@acme", role="ROLE_DELEGATE", authority="acme")
        async with client_of(node, login("leads", sub="shop")) as shop:
            minted = (await shop.admin("CreateToken", principal="ann@acme", duration_ms=600_000, spaces=["desk"])).token
            assert await reason_of(shop.acting_as("ann@acme").identify("desk", "a")) == "PERMISSION_DENIED"
            assert await reason_of(send(shop.acting_as("ann@acme"), b"")) == "PERMISSION_DENIED"
        of_page = node._security.identity.page_token("ipv4:127.0.0.1:1", [("authorization", f"Bearer {login()}")], "desk")
        rejected = [
            (login(), {"email": "boss@example.org"}, "INVALID_REQUEST"),
            (login(), {"groups": ["leads"]}, "INVALID_REQUEST"),
            (login(hasgroups=True), {}, "TOO_LARGE"),
            (login(*[f"desk-{number}" for number in range(300)]), {}, "TOO_LARGE"),
            *[(token, {}, "PERMISSION_DENIED") for token in (minted, of_page, TOKEN)],
        ]

        credential = tmp_path / "credential"
        credential.write_text(RouterCredential.issue(secrets_of(node), ["127.0.0.1"], time.time()).encode())
        async with a_router(join, router_credential=credential) as (_, router):
            for address in (operator.address, router):
                for transport in (by_session, by_shared_stream, by_unary_call, by_websocket):
                    identify, group = partial(transport, node, address), f"desk-{transport.__name__}"
                    assert await identify(login(group, "payroll"), {}) is None
                    for token, named, reason in rejected:
                        assert await reason_of(identify(token, named)) == reason, (transport, named)
                    assert await seen(operator) == f"ann@example.org:{group}"
                for transport in (by_unary_call, by_websocket):
                    assert await reason_of(transport(node, address, login(), FORGED)) == "INVALID_REQUEST"

                before = await seen(operator)
                assert await asyncio.to_thread(post_claims, node, address) == 404
                assert await seen(operator) == before


def post_claims(node, address):
    trust = ssl.create_default_context(cadata=secrets_of(node).authority.certificate_pem.decode())
    with closing(HTTPSConnection(address, context=trust, timeout=30)) as connection:
        headers = {"authorization": f"Bearer {login()}", "content-type": "application/json"}
        connection.request("POST", "/desk/a/-identify", json.dumps(FORGED), headers)
        return connection.getresponse().status


async def test_a_new_selection_applies_to_an_open_session(tmp_path):
    async with a_desk(tmp_path) as (node, _, operator), client_of(node, login("leads", "payroll")) as ann:
        only_groups = {"groups_claim": "groups", "groups": ["pay*"]}
        for selection, expected in ((SELECTION, "ann@example.org:leads"), ({}, ":"), (only_groups, ":payroll")):
            await select(operator, **selection)
            first, again = [await ann.identify("desk", "a") for _ in range(2)]
            assert first.position == again.position, "unchanged claims are not logged"
            assert await seen(ann) == expected
            assert (await operator.admin("ListAccess")).authorities[0].groups == selection.get("groups", [])


async def test_a_retry_with_a_newer_token_gets_the_first_outcome(tmp_path):
    async with a_desk(tmp_path) as (_, _, operator):
        first, retry = [await send(operator.acting_as(token=login(group)), b"", b"once") for group in ("leads", "desk-a")]
        assert first.position == retry.position


@pytest.mark.slow
async def test_the_python_client_identifies_with_each_new_token(tmp_path, monkeypatch):
    monkeypatch.setattr(token_refresh, "RENEWED_AT", 0)
    monkeypatch.setattr(token_refresh, "PAUSE_S", 0.02)
    tokens = [login("leads")]
    async with a_desk(tmp_path) as (node, _, _), client_of(node, lambda: tokens[-1]) as ann:
        desk = ann.document("desk", "a")
        with pytest.raises(UnknownDocument):
            await anext(desk.watch())
        assert await reason_of(desk.send("knock")) == "UNKNOWN_DOCUMENT"  # leaves a gap in the sequence numbers
        await desk.identify()
        async with desk.watch() as watch, asyncio.timeout(15):
            assert (await anext(watch)).view["seen"] == "ann@example.org:leads"
            tokens.append(login("desk-a", email_verified=False, exp=int(time.time()) + 7_200))
            assert (await anext(watch)).view["seen"] == ":desk-a"


@pytest.mark.slow
@pytest.mark.skipif(NODE is None, reason="Node.js is not installed; this test runs the browser client")
async def test_the_javascript_client_restarts_its_watch_and_identifies_with_each_new_token(tmp_path):
    async with a_desk(tmp_path) as (node, _, operator):
        (tmp_path / "ca.pem").write_bytes(secrets_of(node).authority.certificate_pem)
        command = [
            NODE,
            "--experimental-websocket",
            Path(__file__).with_name("identify.mjs"),
            (STATIC / "moot/moot.js").as_uri(),
        ]
        command += [f"https://{operator.address}", "a", login("leads"), login("desk-a")]
        trust = {"NODE_EXTRA_CA_CERTS": str(tmp_path / "ca.pem")}
        output = await asyncio.to_thread(subprocess.check_output, command, env=trust, timeout=30)
    assert json.loads(output) == ["UNKNOWN_DOCUMENT", "INVALID_REQUEST", "ann@example.org:leads", "ann@example.org:desk-a"]


async def test_a_caller_names_its_claims_in_a_plain_cluster(tmp_path):
    async with a_cluster(tmp_path) as (node, _), connect(f"127.0.0.1:{node.config.client_port}", principal="n1@node") as owner:
        await owner.admin("DeploySpace", space="desk", bundle=DESK)
        await owner.create("desk", "a")

        def identify_synchronously():
            with sync.connect(owner.address, principal="ann@acme") as ann:
                ann.document("desk", "a").identify(email="Ann@example.org", groups=["b", "a"])

        await asyncio.to_thread(identify_synchronously)
        assert await reason_of(owner.acting_as(token=TOKEN).identify("desk", "a")) == "PERMISSION_DENIED"
        assert await reason_of(owner.identify("desk", "a", groups="leads")) == "INVALID_REQUEST"
        assert await seen(owner) == "ann@example.org:a,b"


async def test_a_page_names_its_claims_in_the_development_server(tmp_path):
    (tmp_path / "desk.py").write_text(SOURCE)
    async with serving(tmp_path / "desk.py") as page:
        assert (await page.post("/api/send", {"as": "n1@node", "key": "a", "kind": "create"})).status == 200
        assert await identify_at(f"ws://127.0.0.1:{page.port}", "plain:ann@acme", {"groups": ["leads"]}) is None
