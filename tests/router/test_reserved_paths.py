"""Tests that the gateway serves its reserved paths, and that only stored code may have a handler at one."""

from __future__ import annotations

import hmac

import pytest

from cluster.documents.declaration.routes import RESERVED
from cluster.documents.deploy.bundle import FORMAT, FORMAT_MIN, Bundle, from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import InvalidBundle
from cluster.router.auth.webhook_secrets import WebhookSecrets
from tests.router.http_serving import Browser, browsing
from tests.stored_bundles import stored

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
    return stored(from_source(source), format, pinned=format > 5)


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
    table = f"[shop.orders]\nscheme = 'github'\nsecrets = ['{SECRET.decode()}']\ndocuments = 'any'\n"
    (tmp_path / "secrets.toml").write_text(table)
    return WebhookSecrets(str(tmp_path / "secrets.toml"))


@pytest.mark.parametrize("name", sorted(RESERVED.keys() - {"-webhook"}))
def test_a_handler_is_rejected_from_the_format_that_reserves_its_path(name: str) -> None:
    since, method, path = SERVED[name]
    for format in range(FORMAT_MIN, since):
        BundleLoader().load(shop(format, method, path).encode())
    for format in range(since, FORMAT + 1):
        with pytest.raises(InvalidBundle, match="is reserved"):
            BundleLoader().load(shop(format, method, path).encode())


@pytest.mark.usefixtures("unfinished_upgrade")
async def test_the_gateway_serves_a_path_although_stored_code_has_a_handler_at_it() -> None:
    async with browsing() as browser:
        open_shop(browser, shop(1, "POST", "/-token"), "a")
        assert (await browser.post("/shop/a/-token")).body == b"plain:alice@acme"


@pytest.mark.usefixtures("unfinished_upgrade")
async def test_a_webhook_needs_its_signature_in_every_format(secrets: WebhookSecrets) -> None:
    async with browsing(webhooks=secrets) as browser:
        open_shop(browser, shop(3, "POST", WEBHOOK), "a")
        assert await outcome(browser, "a") == "401"
        open_shop(browser, shop(FORMAT, "POST", WEBHOOK))
        assert [await outcome(browser, "a"), await outcome(browser, "a", SIGNED)] == ["401", f"format {FORMAT}"]
