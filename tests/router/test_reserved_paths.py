"""Tests that the gateway reserves a path only for the bundle formats that reject handlers at it."""

from __future__ import annotations

import base64
import hmac
from dataclasses import replace

import pytest

from cluster.documents.declaration.routes import RESERVED
from cluster.documents.deploy.bundle import FORMAT, FORMAT_MIN, Bundle, from_source
from cluster.errors import CodeMissing, InvalidBundle
from cluster.foundation.session.operations import Kind
from cluster.router.auth.webhook_secrets import WebhookSecrets
from cluster.router.http.app import RULES
from tests.router.http_serving import Browser, browsing

SERVED = {
    "static": (1, "GET", "/static/orders"),
    "-blob": (1, "GET", "/-blob/orders"),
    "-watch": (2, "GET", "/-watch"),
    "-token": (2, "POST", "/-token"),
    "-add": (2, "POST", "/-add/orders"),
    "-aggregate": (2, "GET", "/-aggregate/Orders"),
    "-upload": (3, "POST", "/-upload"),
    "-webhook": (4, "POST", "/-webhook/orders"),
}
"""For each reserved name: the format whose release introduced it, and a request that the gateway would serve."""
SHOP = """
from cluster import Command, Document, Principal, Request, anyone, on, read


class Shop(Document, version={version}):
    gate = anyone

    @{decorator}("{path}")
    def handle(self, {caller}, request: Request{parameters}) -> int:
        return {version}
"""
WEBHOOK = "/-webhook/orders"
SECRET = b"the secret of the orders"
SIGNED = {"x-hub-signature-256": f"sha256={hmac.digest(SECRET, b'{}', 'sha256').hex()}", "x-github-delivery": "1"}


def shop(format: int, method: str, path: str, parameters: str = "") -> Bundle:
    """Code whose only handler responds with the bundle format."""
    decorator, caller = ("read.http", "who: Principal") if method == "GET" else ("on.http", "ctx: Command")
    source = SHOP.format(version=format, decorator=decorator, path=path, caller=caller, parameters=parameters)
    return replace(from_source(source), format=format)


def open_shop(browser: Browser, code: Bundle, *keys: str) -> None:
    browser.backend.deploy("shop", code)
    for key in keys:
        browser.backend.create("shop", key, browser.who)


async def outcome(browser: Browser, key: str, headers: dict[str, str] | None = None) -> str:
    """The format of the code that has handled a POST to the webhook's path, or the status of its rejection."""
    answer = await browser.post(f"/shop/{key}{WEBHOOK}", b"{}", headers)
    return f"format {answer.json}" if answer.status == 200 else str(answer.status)


@pytest.fixture
def secrets(tmp_path) -> WebhookSecrets:
    (tmp_path / "secrets.toml").write_text(f"[shop.orders]\nscheme = 'github'\nsecrets = ['{SECRET.decode()}']\n")
    return WebhookSecrets(str(tmp_path / "secrets.toml"))


@pytest.mark.parametrize("format", range(FORMAT_MIN, FORMAT + 1))
@pytest.mark.parametrize("name", RESERVED)
async def test_a_handler_is_either_reachable_or_rejected(name: str, format: int) -> None:
    since, method, path = SERVED[name]
    async with browsing() as browser:
        if format >= since and name != "-webhook":
            with pytest.raises(InvalidBundle, match="is reserved"):
                open_shop(browser, shop(format, method, path))
            return
        open_shop(browser, shop(format, method, path), "a")
        for accept in ("*/*", "text/event-stream"):
            answer = await browser.request(method, f"/shop/a{path}", headers={"accept": accept})
            assert answer.body == b"%d" % format if format < since else answer.status == 401


async def test_older_code_without_such_a_handler_keeps_the_services_of_the_gateway() -> None:
    async with browsing() as browser:
        open_shop(browser, shop(1, "POST", "/{name}", ", name: str"), "a")
        assert (await browser.post("/shop/a/-token")).body == b"plain:alice@acme"


async def test_a_handler_at_the_path_of_uploads_keeps_the_limit_on_bodies() -> None:
    async with browsing() as browser:
        open_shop(browser, shop(2, "POST", "/files/-upload"), "a")
        assert (await browser.post("/shop/a/files/-upload", b"x" * RULES.body_bytes_max)).json == 2
        assert (await browser.post("/shop/a/files/-upload", b"x" * (RULES.body_bytes_max + 1))).status == 413


async def test_path_parameters_of_older_code_match_the_path_of_webhooks() -> None:
    async with browsing() as browser:
        open_shop(browser, shop(3, "POST", "/{kind}/{name}", ", kind: str, name: str"), "a")
        assert await outcome(browser, "a") == "format 3"
        assert await outcome(browser, "a", {"moot-principal": "", **SIGNED}) == "401"


async def test_each_document_of_a_rollout_follows_its_own_code(secrets: WebhookSecrets) -> None:
    async with browsing(webhooks=secrets) as browser:
        open_shop(browser, shop(3, "POST", WEBHOOK), "old", "new")
        code = base64.b64encode(shop(4, "POST", WEBHOOK).encode()).decode()
        browser.backend.node.operate(Kind.SEND, "deploy", {"space": "shop", "bundle": code, "plan": {"keys": ["new"]}})
        assert [await outcome(browser, "old"), await outcome(browser, "old", SIGNED)] == ["format 3", "format 3"]
        assert [await outcome(browser, "new"), await outcome(browser, "new", SIGNED)] == ["401", "format 4"]


async def test_documents_that_keep_their_code_after_a_rollback_keep_their_webhooks(secrets: WebhookSecrets) -> None:
    async with browsing(webhooks=secrets) as browser:
        open_shop(browser, shop(3, "POST", "/orders"))
        open_shop(browser, shop(4, "POST", WEBHOOK), "a")
        browser.backend.node.operate(Kind.SEND, "rollback", {"space": "shop", "returns": False})
        assert [await outcome(browser, "a"), await outcome(browser, "a", SIGNED)] == ["401", "format 4"]


async def test_a_gateway_with_stale_metadata_lets_no_request_skip_the_signature(secrets: WebhookSecrets, monkeypatch) -> None:
    monkeypatch.setattr("cluster.node.core.clients.reserved_paths.ReservedPaths.code_keeps", lambda *_: True)
    async with browsing(webhooks=secrets) as browser:
        open_shop(browser, shop(4, "POST", WEBHOOK), "a")
        assert await outcome(browser, "a", {"ce-id": "1"}) == "403"
        assert await outcome(browser, "a", {"ce-id": "1", "moot-principal": "webhook:shop/orders@moot"}) == "401"


async def test_a_gateway_without_the_code_delivers_only_signed_requests(secrets: WebhookSecrets, monkeypatch) -> None:
    def code_keeps(*_: object) -> bool:
        raise CodeMissing("it is being fetched")

    monkeypatch.setattr("cluster.node.core.clients.reserved_paths.ReservedPaths.code_keeps", code_keeps)
    async with browsing(webhooks=secrets) as browser:
        open_shop(browser, shop(4, "POST", WEBHOOK), "a")
        assert [await outcome(browser, "a"), await outcome(browser, "a", SIGNED)] == ["401", "format 4"]
        assert (await browser.post("/shop/a/-webhook/without-a-secret")).status == 503
