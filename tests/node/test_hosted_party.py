"""Tests for guests, uploads, logins and webhooks together, at the host name of a secure node."""

from __future__ import annotations

import asyncio
import json
import ssl
import time
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from cluster.foundation.session.identity import new_identity
from cluster.tools.local.node_secrets import NodeSecrets
from tests.node.membership.founding import a_cluster
from tests.node.secure_cluster import FILES, client_of
from tests.router.http.signatures import BODY, OLD, signed, write_secrets
from tests.router.live_serving import socket
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.login_pages import SETTLED, after, http1, key_of
from tests.tools.devserver.login_provider import CLIENT, login_provider

pytestmark = pytest.mark.slow

HOST = "party.localhost"
HANDLERS = """photos: list[Blob] = field.public()

    @on.message
    def show(self, ctx: Command, photo: Blob) -> None:
        self.photos.append(photo)

    @on.webhook("payments")
    def close(self, ctx: Command) -> None:
        ctx.delete()

    @on.message"""
HOSTED = {
    "__init__.py": FILES["__init__.py"]
    .replace("Aggregate, Command", "Aggregate, Blob, Command")
    .replace("@on.message", HANDLERS),
    "static/index.html": '<script type="module" src="/page.js"></script>',
    "static/page.js": FILES["static/page.js"].replace("document()", 'document("payee/main")'),
}
CODE = [{"path": f"party/{path}", "content": text.encode()} for path, text in HOSTED.items()]


def ca_in(folder: Path) -> bytes:
    secrets = NodeSecrets(folder / "n1").secrets
    assert secrets is not None
    return secrets.authority.certificate_pem


async def test_fifty_guests_get_in_from_the_address_of_one_proxy(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, init="secure") as (node, _), client_of(node) as operator, AsyncExitStack() as pages:
        await operator.admin("DeploySpace", space="payee", files=CODE, hosts=[HOST])
        tls = ssl.create_default_context(cadata=ca_in(tmp_path).decode())

        async def join(number: int) -> object:
            first = {
                "open": {"session": new_identity(int(1000 * time.time()), number.to_bytes(10)).hex()},
                "metadata": {"authorization": f"Bearer guest:{number:064x}"},
                "operations": [{"id": 1, "document": {"space": "payee", "key": "main"}, "watch": {}}],
            }
            page = socket(node.config.client_port, first=first, tls=tls, host=HOST, origin=f"https://{HOST}")
            opened = await pages.enter_async_context(page)
            greeting = await opened.message()
            return greeting.get("error") or (await opened.reply(1)).get("error")

        assert await asyncio.gather(*map(join, range(50))) == [None] * 50


@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; this test is about a page in a browser")
async def test_a_guest_uploads_and_logs_in_and_a_webhook_ends_the_party(tmp_path: Path) -> None:
    async with (
        a_cluster(tmp_path, init="secure", webhook_secrets=write_secrets(tmp_path, "stripe", OLD)) as (node, _),
        client_of(node) as operator,
        login_provider(http1()) as (provider, provider_port),
    ):
        port, made = node.config.client_port, provider.made
        provider.callbacks.append(f"https://{HOST}:{port}/-/login")
        issuer = {"issuer": made.issuer, "audience": made.audience, "keys": json.dumps(made.key_set).encode()}
        await operator.admin("AddAuthority", name="acme", client_id=CLIENT, **issuer)
        await operator.admin("DeploySpace", space="payee", files=CODE, hosts=[HOST])
        keys = f"{await key_of(port, ca_in(tmp_path), HOST)},{await key_of(provider_port)}"
        async with browsing(f"https://{HOST}:{port}/room/AB", tmp_path, SETTLED, trusted_key=keys) as page:

            async def post(path: str, headers: dict[str, str], body: str) -> object:
                request = f"{{ method: 'POST', headers: {json.dumps(headers)}, body: {body} }}"
                return await page.run(f"fetch('/payee/main/{path}', {request}).then((response) => response.status)")

            assert await page.run("party.send('score')") == 1
            (token,) = await page.run("Object.values(localStorage)")
            assert await post("-upload", {"authorization": f"Bearer {token}"}, "new Uint8Array(600_000)") == 200
            for size in (600_000, 250_000):  # in chunks, and inline
                await page.run(f"""Promise.all([1, 2, 3].map(() => party.upload(new Blob([new Uint8Array({size})]))))
                    .then((photos) => Promise.all(photos.map((photo) => party.send('show', {{ photo }}))))""")
            await page.run("void party.subscribe(() => {})")
            await page.until("party.view.photos.length === 6")
            assert await page.run("party.blob(party.view.photos[0]).then((photo) => photo.size)") == 600_000
            large = "document('payee/main').send('score', { text: 'x'.repeat(900_000) }).catch((error) => error.reason)"
            assert await page.run(f"connect({{ guest: true }}).{large}") == "TOO_LARGE", "even before it knows its limits"

            assert await after(page, "client.login()") == "connected"
            assert await page.run("[client.principal, location.pathname]") == [f"{made.agent}@acme", "/room/AB"]
            assert await page.run("Promise.all([party.adoptGuest(), party.adoptGuest()])") == [True, True]
            assert await page.run("party.send('score')") == 2

            await page.run("void party.subscribe(() => {})")
            delivery = ("-webhook/payments", signed("stripe", OLD, BODY, int(time.time())), json.dumps(BODY.decode()))
            assert [await post(*delivery), await post(*delivery)] == [204, 404]
            await page.until("party.error?.reason === 'DOCUMENT_DELETED'")
