"""Tests for documents over HTTP in a secure cluster: only tokens authenticate, and only the gateway's host names are served."""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import AsyncIterator

import pytest

from cluster.foundation.security.tokens import LEEWAY_S
from cluster.router.http.websocket_sessions import PATH
from tests.router.http.secure_browser import SecureBrowser, opened_to
from tests.router.http_serving import MemoryBackend
from tests.router.secure import identity, serving_securely, token_of
from tests.router.serving import eventually
from tests.router.shared_port import SOURCE


@pytest.fixture
async def browser() -> AsyncIterator[SecureBrowser]:
    backend = MemoryBackend()
    backend.deploy("pages", SOURCE)
    backend.create("pages", "a", "alice@staff")
    async with serving_securely(backend) as caller:
        yield SecureBrowser(caller.port)


async def test_a_token_identifies_the_caller(browser: SecureBrowser) -> None:
    assert (await browser.get("/pages/a/")).body == b"alice@staff sees 0"


async def test_only_a_token_identifies_the_caller(browser: SecureBrowser) -> None:
    own = f"https://localhost:{browser.port}/pages/a/?as=alice@staff"
    assert (await browser.get("/pages/a/?as=alice@staff")).error["details"] == {"cause": "header"}
    assert (await browser.get("/pages/a/", moot_principal="alice@staff")).error["details"] == {"cause": "header"}
    assert (await browser.get("/pages/a/", authorization="Basic YWxpY2U6")).error["details"] == {"cause": "malformed"}
    browser.who = ""
    for headers in ({}, {"referer": own}, {"cookie": "as=alice@staff"}):
        answer = await browser.get("/pages/a/", **headers)
        assert (answer.status, answer.headers["www-authenticate"]) == (401, "Bearer")
        assert answer.error["details"] == {"cause": "missing"}
        assert "Authorization: Bearer" in answer.error["next"]


@pytest.mark.parametrize("host", ["localhost", "moot.example", "MOOT.example:443", "127.0.0.1:1", "[::1]:7400"])
async def test_the_gateway_answers_to_the_names_in_its_certificate(browser: SecureBrowser, host: str) -> None:
    """At any port: there may be a load balancer in between."""
    assert (await browser.get("/pages/a/", host=host, origin=f"https://{host}")).status == 200


async def test_other_names_and_sites_are_refused(browser: SecureBrowser, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "cluster.audit")
    answer = await browser.get("/pages/a/", host="evil.example")
    assert (answer.reason, "moot.example" in answer.error["message"]) == ("PERMISSION_DENIED", True)
    assert "client_names" in answer.error["next"]
    for origin in ("https://evil.example", f"http://localhost:{browser.port}", "null"):
        assert (await browser.get("/pages/a/", origin=origin)).reason == "PERMISSION_DENIED"
    assert (await browser.get("/pages/a/", sec_fetch_site="cross-site")).reason == "PERMISSION_DENIED"
    socket = {
        "connection": "Upgrade",
        "upgrade": "websocket",
        "sec_websocket_version": "13",
        "sec_websocket_key": "a" * 22 + "==",
    }
    assert (await browser.get(PATH, host="bad.example", **socket)).reason == "PERMISSION_DENIED"
    audited = [json.loads(record.getMessage())["target"] for record in caplog.records if record.name == "cluster.audit"]
    here = f"localhost:{browser.port}"
    assert audited == ["evil.example", "https://evil.example", f"http://{here}", "null", here, "bad.example"]


async def test_pages_work_behind_a_proxy_that_names_the_node_as_host(browser: SecureBrowser) -> None:
    """What nginx does unless told otherwise. The browser knows the proxy only."""
    behind = {"origin": "https://moot.example", "sec_fetch_site": "same-origin"}
    assert (await browser.get("/pages/a/", host=f"127.0.0.1:{browser.port}", **behind)).status == 200
    refused = await browser.get("/pages/a/", origin="https://pages.example")
    assert "client_names" in refused.error["next"]


async def test_pages_at_one_name_of_the_cluster_cannot_use_another_name(browser: SecureBrowser) -> None:
    """What keeps spaces apart to which a proxy gives names of their own."""
    there = {"host": "moot.example", "sec_fetch_site": "same-site"}
    assert (await browser.get("/pages/a/", **there, origin="https://localhost")).reason == "PERMISSION_DENIED"
    assert (await browser.get("/pages/a/", **there)).reason == "PERMISSION_DENIED"


async def test_a_stream_of_events_ends_with_its_token(browser: SecureBrowser) -> None:
    shown = await browser.get("/pages/a/-watch", authorization=f"Bearer {token_of(browser.who, 4 - LEEWAY_S)}")
    assert (shown.status, b"event: view" in shown.body) == (200, True)
    refused = await browser.get("/pages/a/-watch", authorization=f"Bearer {token_of(browser.who, -2 * LEEWAY_S)}")
    assert (refused.status, refused.reason) == (401, "UNAUTHENTICATED")


@pytest.mark.slow
async def test_spaces_can_be_open_to_anonymous_callers() -> None:
    """Their pages follow documents too. When the space is closed again, that ends at once."""
    known = opened_to("pages")
    backend = MemoryBackend()
    for space in ("pages", "other"):
        backend.deploy(space, SOURCE)
        backend.create(space, "a", "alice@staff")
    checking = identity(lambda: known)
    async with serving_securely(backend, identity=checking, access=lambda: known) as caller:
        browser = SecureBrowser(caller.port)
        assert (await browser.get("/pages/a/")).body == b"alice@staff sees 0", "a token counts as ever"
        browser.who = ""
        assert (await browser.get("/pages/a/")).body == b"anyone@public sees 0"
        assert (await browser.get("/other/a/")).error["details"] == {"cause": "missing"}
        assert (await browser.get("/other/a/-token", "POST")).error["details"] == {"cause": "missing"}
        for wrong in ({"authorization": "Bearer x"}, {"moot_principal": "alice@staff"}, {"origin": "https://evil.example"}):
            assert (await browser.get("/pages/a/", **wrong)).status in (401, 403), wrong
        token = f"Bearer {(await browser.get('/pages/a/-token', 'POST')).body.decode()}"
        assert (await browser.get("/pages/a/", authorization=token)).body == b"anyone@public sees 0"
        assert (await browser.get("/other/a/", authorization=token)).error["details"] == {"spaces": "pages"}
        following = asyncio.create_task(browser.get("/pages/a/-watch"))
        await eventually(lambda: b"event: view" in browser.received)
        known = opened_to()
        checking.learn()
        assert (await following).status == 200
        assert (await browser.get("/pages/a/")).status == 401
        assert (await browser.get("/pages/a/", authorization=token)).status == 401
