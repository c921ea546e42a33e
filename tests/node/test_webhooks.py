"""Tests for signed webhooks over real connections: to a secure member, its router, and the development server."""

from __future__ import annotations

import asyncio
import http.client
import logging
import ssl
import time
from contextlib import closing
from pathlib import Path

import pytest

from chaos.documents import payee
from cluster.client import connect
from cluster.documents.http.webhooks import webhook_sender
from cluster.errors import InvalidName, PermissionDenied
from cluster.foundation.security.router_credential import RouterCredential
from cluster.foundation.session.operations import Kind, Operation
from cluster.node.core.routers import check_routed
from cluster.router.auth.webhook_secrets import WebhookSecrets
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.server import DevelopmentServer
from cluster.tools.local.node_secrets import NodeSecrets
from tests.node.membership.founding import a_cluster
from tests.node.routers import a_router
from tests.router.http.signatures import BODY, NEW, OLD, signed, write_secrets
from tests.tools.devserver.serving import Server, served

CODE = [{"path": "payee.py", "content": Path(payee.__file__).read_bytes()}]
PATH = "/payee/main/-webhook/payments"


@pytest.mark.slow
async def test_deliveries_run_once_and_the_secret_is_stored_nowhere(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG, "cluster")
    file = write_secrets(tmp_path, "stripe", OLD)
    async with a_cluster(tmp_path, init="secure", webhook_secrets=file) as (node, join):
        own, credential, member = NodeSecrets(tmp_path / "n1"), tmp_path / "credential", f"127.0.0.1:{node.config.client_port}"
        assert own.secrets is not None
        ca = own.secrets.authority.certificate_pem.decode()
        credential.write_text(RouterCredential.issue(own.secrets, ["127.0.0.1"], time.time()).encode())

        def post(address: str, headers: dict[str, str], body: bytes, path: str = PATH) -> int:
            tls = ssl.create_default_context(cadata=ca)
            with closing(http.client.HTTPSConnection(address, context=tls, timeout=60)) as connection:
                connection.request("POST", path, body, headers)
                return connection.getresponse().status

        async def deliver(address: str, secret: str, id: bytes, padding: int = 0) -> int:
            body = b'{"id": "%b"}' % id + b" " * padding
            return await asyncio.to_thread(post, address, signed("stripe", secret, body, int(time.time())), body)

        async with connect(member, token=own.token(""), ca=ca) as operator:
            await operator.admin("DeploySpace", space="payee", files=CODE)
            async with a_router(join, router_credential=credential, webhook_secrets=file) as (_, router):
                assert await deliver(router, OLD, b"evt_1") == await deliver(member, OLD, b"evt_1", 200_000) == 204
                write_secrets(tmp_path, "stripe", OLD, more="body_bytes_max = 1_048_576")
                assert await deliver(router, OLD, b"evt_1", 1_000_000) == 204
                write_secrets(tmp_path, "stripe", NEW)
                token = {"authorization": f"Bearer {own.token('')()}", "ce-id": "unsigned"}
                for address in (member, router):
                    assert [await deliver(address, OLD, b"revoked"), await deliver(address, NEW, b"evt_2")] == [401, 204]
                    for path in (PATH, PATH.replace("-", "%2D")):
                        assert await asyncio.to_thread(post, address, token, BODY, path) == 401
            request = {"method": "POST", "path": "/-webhook/payments", "headers": {"ce-id": "grpc"}}
            with pytest.raises((InvalidName, PermissionDenied)):
                await operator.send("payee", "main", "-http", request)
            assert (await operator.read("payee", "main")).value == {"ran": ["evt_1", "evt_2"]}
        stored = b"".join(each.read_bytes() for each in (tmp_path / "n1").rglob("*") if each.is_file()) + caplog.text.encode()
    assert [text.encode() in stored for text in ("evt_2", OLD[6:], NEW[6:], "v1=00")] == [True, False, False, False]


@pytest.mark.parametrize(("kind", "channel"), [(Kind.READ, "-http"), (Kind.WATCH, ""), (Kind.SEND, "paid")])
def test_a_router_uses_the_principal_of_a_webhook_for_nothing_else(kind: Kind, channel: str) -> None:
    with pytest.raises(PermissionDenied):
        check_routed(Operation(1, kind, "payee", "main", webhook_sender("payee", "payments"), channel))


async def test_the_development_server_verifies_too(tmp_path: Path) -> None:
    node = DevelopmentNode(Path(payee.__file__), lambda: time.time_ns() // 1_000_000, seed=1)
    node.look_at_files()
    secrets = WebhookSecrets(write_secrets(tmp_path, "github", OLD))
    async with served(DevelopmentServer(node, print, webhooks=secrets).serve) as port:
        assert [(await Server(port).post(PATH, BODY, **signed("github", each))).status for each in (NEW, OLD)] == [401, 204]
