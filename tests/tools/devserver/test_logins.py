"""Tests for logins in Chromium: logouts that a tab has missed, duplicated tabs, and responses from another issuer."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.tools.devserver.browser import CHROMIUM, Tab, browsing
from tests.tools.devserver.login_pages import SETTLED, after, logging_in, logs_in
from tests.tools.devserver.login_provider import LoginProvider

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; these tests are about a page in a browser"),
]

DUE = "sessionStorage['moot-login'] = JSON.stringify({ ...JSON.parse(sessionStorage['moot-login']), renewAt: 0 })"
RENEW = f"{DUE}; client.token()"


@asynccontextmanager
async def site(folder: Path) -> AsyncIterator[tuple[LoginProvider, Tab, str]]:
    """Yield a provider, a tab that awaits a login, and the URL of its page."""
    async with logging_in() as (provider, port, keys):
        provider.callbacks.append(f"https://127.0.0.1:{port}/-/login")
        address = f"https://127.0.0.1:{port}/dev/main/"
        async with browsing(address, folder, SETTLED, trusted_key=keys) as page:
            yield provider, page, address


async def log_in(tab: Tab) -> Any:
    await tab.run("window.isOld = true")
    await logs_in(tab)
    return await tab.until(SETTLED)


async def duplicate(tab: Tab, address: str) -> Tab:
    """Open a tab with a copy of another's sessionStorage."""
    copy = await tab.another(address.replace("/dev/main/", "/-/login"))
    await copy.until("location.protocol === 'https:' && document.readyState === 'complete'")
    await copy.run(f"void Object.assign(sessionStorage, {json.dumps(await tab.run('({ ...sessionStorage })'))})")
    assert await after(copy, f"location.assign('{address}')") == "connected"
    return copy


async def leave(tab: Tab) -> None:
    await tab.call("Page.navigate", url="about:blank")
    await tab.until("location.href === 'about:blank'")


async def test_a_logout_holds_in_tabs_that_missed_it(tmp_path: Path) -> None:
    async with site(tmp_path) as (provider, page, address):
        await log_in(page)
        first, second = await duplicate(page, address), await duplicate(page, address)
        await leave(first)
        await leave(second)
        assert await after(page, "client.logout()") == "login"
        assert await after(first, "history.back()") == "login"
        assert await first.run("Object.keys(sessionStorage)") == []

        provider.made.claims["sub"] = "bob"
        await log_in(page)
        await after(second, "history.back()")
        assert await second.run("client.principal") in ("", "bob@acme"), "a later login does not revive the old one"

        await page.run("window.isOld = true")
        await after(first, "client.logout()")
        assert await page.until(SETTLED) == "login", "a tab without a login can end it too"

        await log_in(page)
        await page.run("localStorage['moot-login-generation'] = 'later'")  # a page gets no event for its own change
        restored = "dispatchEvent(new PageTransitionEvent('pageshow', { persisted: true }))"
        assert await after(page, restored) == "login", "a page from the back/forward cache"


async def test_duplicated_tabs_redeem_each_refresh_token_once(tmp_path: Path) -> None:
    async with site(tmp_path) as (provider, page, address):
        await log_in(page)
        copy, absent = await duplicate(page, address), await duplicate(page, address)
        await leave(absent)
        await page.run(
            "new Promise((held) => navigator.locks.request(`moot-login-renewal ${JSON.parse(sessionStorage['moot-login']).id}`,"
            " () => new Promise((release) => held(void (window.release = release)))))"
        )
        for tab in (page, copy):
            await tab.run(f"{DUE}; void (window.renewed = client.token())")
        await page.run("(async () => { while ((await navigator.locks.query()).pending.length < 2); release(); })()")
        assert all(await asyncio.gather(page.run("renewed"), copy.run("renewed")))
        assert provider.redeemed[1:] == ["renewal-0"]

        await copy.until("sessionStorage['moot-login'].includes('renewal-1')")
        await leave(page)
        await copy.run(RENEW)
        assert provider.redeemed[1:] == ["renewal-0", "renewal-1"], "the duplicate outlives the original"

        await after(page, "history.back()")
        await page.run(RENEW)
        await page.until("sessionStorage['moot-login'].includes('renewal-2')")

        await leave(page)
        await leave(copy)
        await after(absent, "history.back()")
        assert await absent.run(RENEW), "the old access token lasts until it expires"
        assert provider.redeemed[1:] == ["renewal-0", "renewal-1"]
        assert "renewal-" not in await absent.run("JSON.stringify(localStorage)")


async def test_duplicated_tabs_send_saved_messages_once(tmp_path: Path) -> None:
    async with site(tmp_path) as (_, page, address):
        click, sent = "document.querySelector('#click').click()", "client.unsent === 0"
        await page.run(f"{click}; addEventListener('pagehide', () => (localStorage.copy = JSON.stringify(sessionStorage)))")
        await log_in(page)
        await page.until(sent)
        (saved,) = (item for item in json.loads(await page.run("localStorage.copy")).items() if "moot-written" in item[0])
        copy = await duplicate(page, address)

        async def count_after_a_click() -> Any:
            await after(copy, f"(sessionStorage.setItem(...{json.dumps(saved)}), location.reload())")
            await copy.run(click)
            await copy.until(sent)
            return await copy.run("client.document().read().then(({ count }) => count)")

        claims = "localStorage['moot-claimed-batches']"
        stored = await copy.until(claims)
        await copy.run(f"delete {claims}")
        assert await count_after_a_click() == 2, "the lock holds before localStorage has reached this tab"
        await copy.run(f"{claims} = {json.dumps(stored)}")
        await leave(page)
        assert await count_after_a_click() == 3, "the claim outlives the tab"


async def test_a_response_from_another_issuer_is_not_redeemed(tmp_path: Path) -> None:
    async with site(tmp_path) as (provider, page, _):
        own, other = provider.made.issuer, "https://other.example/"
        discovery = provider.made.pages["/.well-known/openid-configuration"]
        for issuers, advertised, provider.gives_up in (
            ([other], False, True),
            ([other], False, False),
            ([other, own], True, False),
            ([own.rstrip("/")], True, False),
            ([], True, False),
        ):
            provider.extra = [("iss", each) for each in issuers]
            discovery["authorization_response_iss_parameter_supported"] = advertised
            assert await log_in(page) == "login"
            assert await page.run("[client.error.details.cause, location.search]") == ["issuer", ""]
        assert provider.redeemed == []
        provider.extra = [("iss", own)]
        assert await log_in(page) == "connected"
