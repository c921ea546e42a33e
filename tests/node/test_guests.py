"""Tests for guests of a real secure node and router, with no identity provider."""

from __future__ import annotations

import asyncio
import json
import logging
import time
from pathlib import Path

import pytest

from cluster import sync
from cluster.client import connect
from cluster.errors import PermissionDenied, Unauthenticated
from cluster.foundation.guests import guest_of
from cluster.foundation.security.router_credential import RouterCredential
from cluster.node.node import Node
from cluster.tools.local.node_secrets import NodeSecrets
from tests.node.membership.founding import a_cluster
from tests.node.routers import COUNTER, a_router
from tests.node.secure_cluster import FILES, client_of
from tests.router.auth.guest_token import TOKEN
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.login_pages import SETTLED, after, key_of

PARTY = [{"path": f"party/{path}", "content": text.encode()} for path, text in FILES.items()]


def stored(folder: Path, text: str) -> bool:
    return any(text.encode() in file.read_bytes() for file in folder.rglob("*") if file.is_file())


@pytest.mark.slow
async def test_guests_of_a_secure_cluster(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG, "cluster")
    async with a_cluster(tmp_path, init="secure") as (node, join), client_of(node) as operator:
        await operator.admin("DeploySpace", space="counter", files=COUNTER)
        with pytest.raises(Unauthenticated, match="no space of this cluster admits guests"):
            async with client_of(node, TOKEN) as guest:
                await guest.create("counter", "a")
        await operator.admin("DeploySpace", space="party", files=PARTY)
        secrets, file = NodeSecrets(tmp_path / "n1").secrets, tmp_path / "credential"
        assert secrets is not None
        file.write_text(RouterCredential.issue(secrets, ["127.0.0.1"], time.time()).encode())
        async with a_router(join, router_credential=file) as (_, router):
            for points, address in enumerate((router, ""), 1):
                async with client_of(node, TOKEN, address) as guest:
                    assert (await guest.send("party", "a", "score")).value == points
                    for space in ("counter", "unknown"):
                        with pytest.raises(PermissionDenied, match="does not admit guests"):
                            await guest.create(space, "a")
                    with pytest.raises(PermissionDenied, match="only documents"):
                        await guest.admin("GetStatus")
        await operator.admin("RotateSecrets", stolen=True)
    node = Node(node.config)
    await node.start()
    try:
        async with client_of(node, TOKEN) as guest:
            assert (await guest.send("party", "a", "score")).value == 3
    finally:
        await node.stop()
    assert guest_of(TOKEN) in caplog.text
    assert TOKEN not in caplog.text


async def test_guests_of_a_plain_cluster(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (node, _), connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme") as ann:
        await ann.admin("DeploySpace", space="party", files=PARTY)
        address = f"127.0.0.1:{node.config.client_port}"

        def score_synchronously() -> int:
            with sync.connect(address, token=TOKEN) as guest:
                return guest.send("party", "a", "score").value

        for points, token in enumerate((TOKEN, lambda: f"{TOKEN}\n"), 1):
            async with connect(address, token=token) as guest:
                assert (await guest.send("party", "a", "score")).value == points
        assert await asyncio.to_thread(score_synchronously) == 3
        assert (await ann.acting_as(token=TOKEN).send("party", "a", "score")).value == 4
        assert (await ann.acting_as(guest_of(TOKEN)).send("party", "a", "score")).value == 5


@pytest.mark.slow
@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; this test is about a page in a browser")
async def test_a_browser_keeps_its_guest_until_it_logs_out(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, init="secure") as (node, _), client_of(node) as operator:
        await operator.admin("DeploySpace", space="party", files=PARTY)
        url = f"https://127.0.0.1:{node.config.client_port}/party/a/"
        secrets = NodeSecrets(tmp_path / "n1").secrets
        assert secrets is not None
        key = await key_of(node.config.client_port, secrets.authority.certificate_pem)
        async with browsing(url, tmp_path, SETTLED, trusted_key=key) as page:
            (token,) = await page.run("Object.values(localStorage)")
            assert await page.run("Promise.all([party.send('score'), party.adoptGuest()])") == [1, False]
            assert await page.run("party.add('cheers')") == 1
            await after(page, "location.reload()")
            assert await page.run("Promise.all([party.send('score'), client.principal])") == [2, guest_of(token)]

            user = json.dumps(NodeSecrets(tmp_path / "n1").token("")())
            assert await page.run(f"(window.own = connect({{ token: () => {user} }}).document()).adoptGuest()")
            assert await page.run("Promise.all([own.send('score'), party.send('score')])") == [3, 1]
            assert stored(tmp_path / "n1", f'{{"guest":"{guest_of(token)}"}}')
            assert not stored(tmp_path / "n1", token.removeprefix("guest:"))

            other = await page.another(url)
            await other.until(f"client.principal === '{guest_of(token)}'")
            await after(page, "client.logout()")
            for tab in (page, other):
                await tab.until(f"client.principal && client.principal !== '{guest_of(token)}'")
            assert page.complaints == []
