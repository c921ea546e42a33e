"""Tests for a secure node and its router with a site's certificate, a dual-stack network, and large tokens."""

from __future__ import annotations

import asyncio
import json
import ssl
import time
import uuid
from contextlib import asynccontextmanager
from pathlib import Path

import grpc
import pytest
from websockets.asyncio.client import connect as open_websocket

from cluster.client import HandshakeFailed, connect, credentials
from cluster.client.context_file import Context
from cluster.errors import Unauthenticated
from cluster.foundation.security.certificates import CertificateAuthority
from cluster.foundation.security.router_credential import RouterCredential
from cluster.foundation.security.tokens import TOKEN_BYTES_MAX
from cluster.router.http.app import TOKEN_PATH
from cluster.tools.local.node_secrets import NodeSecrets
from cluster.v1 import documents_pb2, documents_pb2_grpc
from tests.foreign.commands import needs
from tests.foundation.security.providers import firebase
from tests.node.membership.founding import a_cluster
from tests.node.routers import COUNTER, a_router

pytestmark = pytest.mark.slow

PROVIDER = firebase("https://login.invalid")


@asynccontextmanager
async def node_and_router(folder: Path, **settings):
    """Yield an operator's client, the cluster's CA, and the client addresses of a node and a router."""
    async with a_cluster(folder, init="secure", **settings) as (node, join):
        own, file, member = NodeSecrets(folder / "n1"), folder / "credential", f"127.0.0.1:{node.config.client_port}"
        ca = own.secrets.authority.certificate_pem.decode()
        file.write_text(RouterCredential.issue(own.secrets, ["127.0.0.1", "localhost"], time.time()).encode())
        async with connect(member, token=own.token(""), ca=ca, server_name="localhost") as operator:
            await operator.admin("DeploySpace", space="counter", files=COUNTER)
            await operator.admin("AddAuthority", name="staff")
            keys = json.dumps(PROVIDER.key_set).encode()
            await operator.admin("AddAuthority", name="sso", issuer=PROVIDER.issuer, audience=PROVIDER.audience, keys=keys)
            await operator.create("counter", "a")
            async with a_router(join, router_credential=file, **settings) as (_, router):
                yield operator, ca, (member, router)


async def add(address: str, **options) -> None:
    async with connect(address, **options) as client:
        assert (await client.send("counter", "a", "add")).value > 0


async def http_status(address: str, version: str, token: str) -> int:
    command = ["curl", "-sk", "--noproxy", "*", "-m", "60", "-o", "/dev/null", "-w", "%{http_code}", version, "-X", "POST"]
    request = ["-H", f"authorization: Bearer {token}", f"https://{address}/counter/a{TOKEN_PATH}"]
    process = await asyncio.create_subprocess_exec(*command, *request, stdout=asyncio.subprocess.PIPE)
    return int((await process.communicate())[0])


async def test_a_site_certificate_adds_names_and_takes_none_away(tmp_path: Path, monkeypatch, request) -> None:
    public = CertificateAuthority.create()
    site = public.sign_gateway("public", "site", ["*.site.example"])
    for name, content in {"store": public.certificate_pem, "chain": site.certificate, "key": site.key}.items():
        (tmp_path / name).write_bytes(content)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "store"))
    credentials._trusting.cache_clear()
    request.addfinalizer(credentials._trusting.cache_clear)

    files = {"client_certificate": str(tmp_path / "chain"), "client_key": str(tmp_path / "key")}
    async with node_and_router(tmp_path, **files) as (operator, ca, addresses):
        issued = await operator.admin("CreateToken", principal="ann@staff", duration_ms=600_000)
        token, context = issued.token, tmp_path / "context.toml"
        Context(addresses, ca, token).save(context)
        for address in addresses:
            for name in ("", "localhost"):
                await add(address, server_name=name, context=context)
            for name in ("", "localhost", "app.site.example"):
                await add(address, server_name=name, token=token, ca=issued.authority)  # as with --trust site
            await add(address, server_name="app.site.example", token=token, ca="")
            with pytest.raises(HandshakeFailed, match="client_certificate"):  # a CA excludes the system's
                await add(address, server_name="app.site.example", context=context)


@needs("curl")
async def test_the_ipv6_wildcard_accepts_ipv4_clients_under_their_own_address(tmp_path: Path, monkeypatch) -> None:
    audited = []
    monkeypatch.setattr("cluster.router.auth.audit.failed_proof", lambda address, *_: audited.append(address))
    async with node_and_router(tmp_path, host="::", advertise="127.0.0.1") as (_, _, addresses):
        for address in addresses:
            for version in ("--http1.1", "--http2"):
                assert await http_status(address, version, "wrong") == 401
        assert await http_status(addresses[0].replace("127.0.0.1", "[::1]"), "--http2", "wrong") == 401
    assert audited == ["127.0.0.1"] * 4 + ["::1"]


@needs("curl")
async def test_the_largest_token_passes_every_transport(tmp_path: Path) -> None:
    now_s, groups = int(time.time()), [str(uuid.UUID(int=number)) for number in range(200)]
    room = TOKEN_BYTES_MAX - len(PROVIDER.token(now_s, groups=groups, more=""))
    token = PROVIDER.token(now_s, groups=groups, more="x" * (room * 3 // 4 - 1))
    metadata = {"authorization": f"Bearer {token}"}

    async with node_and_router(tmp_path) as (_, ca, addresses):
        for address in addresses:
            async with connect(address, token=token, ca=ca) as client:
                await client.send("counter", "a", "add")
                await client.acting_as(token=token).send("counter", "a", "add")
            with pytest.raises(Unauthenticated, match=f"at most {TOKEN_BYTES_MAX}"):
                await add(address, token=token + "x" * 4, ca=ca)

            async with grpc.aio.secure_channel(address, grpc.ssl_channel_credentials(ca.encode())) as channel:
                read = documents_pb2.ReadRequest(document={"space": "counter", "key": "a"})
                await documents_pb2_grpc.DocumentServiceStub(channel).Read(read, metadata=tuple(metadata.items()))

            for version in ("--http1.1", "--http2"):
                assert await http_status(address, version, token) == 200

            tls = ssl.create_default_context(cadata=ca)
            async with open_websocket(f"wss://{address}/-/session", ssl=tls, subprotocols=["moot.v1"], proxy=None) as socket:
                opening = {"open": {"session": f"{now_s * 1000:012x}7000{'8' * 16}"}, "metadata": metadata}
                for frame in (opening, {"token": token}):
                    await socket.send(json.dumps(frame))
                    assert json.loads(await socket.recv())["opened"]["principal"] == f"{PROVIDER.agent}@sso"
