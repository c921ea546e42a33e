"""Tests that a page that calls `connect()` without credentials works in every environment that serves pages."""

from __future__ import annotations

import json
import ssl
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from cluster.foundation.access import REVOKED_AHEAD_S, Authority, Revocation
from cluster.router.server import Gateway
from cluster.router.sessions.session import Dependencies
from tests.router.secure import AUTHORITY, token_of
from tests.router.serving import eventually
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing
from tests.tools.devserver.login_pages import CLICKS, clicks, http1, key_of, knowing, logging_in, logs_in, secure
from tests.tools.devserver.proxy import proxy
from tests.tools.devserver.serving import serving

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; these tests are about a page in a browser"),
]

STATIC = {f"/dev/main/static/{file.name}": file.read_bytes() for file in (CLICKS / "static").iterdir()}
FILES = {**STATIC, "/dev/main/": (CLICKS / "static" / "index.html").read_bytes()}
TRUSTING = ssl.create_default_context(cadata=AUTHORITY.certificate_pem.decode())


EVERYBODY = Authority("public", "n1@node", 0, None, ("dev",))
"""Opens the space to all who have no token."""


@dataclass
class Place:
    """address: of the page. who: for whom the cluster takes its visitor, after `logs_in` if there is a login. keys: of the
    servers that the browser has to trust.
    """

    address: str
    who: str
    keys: str = ""
    logs_in: Callable[[Tab], Any] | None = None


@asynccontextmanager
async def development() -> AsyncIterator[Place]:
    """`moot dev`."""
    async with serving(CLICKS) as page:
        yield Place(f"http://127.0.0.1:{page.port}/dev/main/?as=ann", "ann@local")


@asynccontextmanager
async def development_behind_vite() -> AsyncIterator[Place]:
    """A server of a build tool has the files, and passes on what is the node's, with its name as origin."""
    async with serving(CLICKS) as page:
        own = {"host": f"127.0.0.1:{page.port}", "origin": f"http://127.0.0.1:{page.port}"}
        async with proxy(page.port, own, files=FILES) as port:
            yield Place(f"http://127.0.0.1:{port}/dev/main/?as=ann", "ann@local")


@asynccontextmanager
async def plain() -> AsyncIterator[Place]:
    """A plain cluster. The page is for everybody, and asks for a name. Any will do, also one without an authority."""
    gateway = Gateway(clicks(), dependencies=lambda: Dependencies(has_page=lambda space: True))
    port = await gateway.start()

    async def named(page: Tab) -> None:
        await page.run("window.prompt = () => 'ann '")
        await page.run("document.querySelector('#login').click()")

    try:
        yield Place(f"http://127.0.0.1:{port}/dev/main/", "ann@local", logs_in=named)
    finally:
        await gateway.stop(grace_ms=0)


@asynccontextmanager
async def secure_and_open() -> AsyncIterator[Place]:
    """A secure cluster whose space is open to everybody."""
    async with secure(knowing(EVERYBODY)) as port:
        yield Place(f"https://127.0.0.1:{port}/dev/main/", "anyone@public", await key_of(port))


@asynccontextmanager
async def secure_behind_a_proxy() -> AsyncIterator[Place]:
    """The proxy knows people. The space is open too, and the page is theirs all the same."""
    own = {"authorization": f"Bearer {token_of('ann@staff', ttl_s=3_600)}"}
    async with (
        secure(knowing(EVERYBODY)) as node,
        proxy(node, own, tls=http1(), trusting=TRUSTING) as port,
    ):
        yield Place(f"https://127.0.0.1:{port}/dev/main/", "ann@staff", await key_of(port))


async def later(page: Tab, seconds: float) -> None:
    """Let time pass in a page that holds it, and only there."""
    await page.run(f"{{ const now = Date.now; Date.now = () => now() + {1000 * seconds}; pass({1000 * seconds}) }}")


@asynccontextmanager
async def secure_with_a_login() -> AsyncIterator[Place]:
    """People log in at a provider."""
    async with logging_in() as (provider, port, keys):
        provider.callbacks.append(f"https://127.0.0.1:{port}/-/login")
        yield Place(f"https://127.0.0.1:{port}/dev/main/", f"{provider.made.agent}@acme", keys, logs_in)


PLACES: tuple[Callable[[], AbstractAsyncContextManager[Place]], ...] = (
    development,
    development_behind_vite,
    plain,
    secure_and_open,
    secure_behind_a_proxy,
    secure_with_a_login,
)


@pytest.mark.parametrize("serve", PLACES, ids=lambda serve: serve.__name__)
async def test_one_page_works_everywhere(tmp_path: Path, serve: Callable[[], AbstractAsyncContextManager[Place]]) -> None:
    async with serve() as place, browsing(place.address, tmp_path, "window.client", trusted_key=place.keys) as page:
        if place.logs_in is not None:
            await page.until("client.status === 'login'")
            await place.logs_in(page)
        await page.until("client.status === 'connected'")
        assert await page.run("client.principal") == place.who
        await page.run("document.querySelector('#click').click()")
        await page.until("document.querySelector('output').textContent === '1'")
        await page.run("Object.assign(document.createElement('a'), { href: '../main/?linked' }).click()")
        await page.until("openedAt.includes('?linked') && client.status === 'connected'")
        assert await page.run("client.principal") == place.who, "a link leads to a page of the same visitor"
        if await page.run("new URLSearchParams(location.search).has('as')"):
            await page.run("void client.logout()")
            await page.until("client.status === 'login'")
        assert page.complaints == []


async def test_people_log_in_at_a_page_of_another_site_and_stay(tmp_path: Path) -> None:
    """Its script names the cluster. When a token is used up, the provider gives a new one; whoever logs out is nobody."""
    files: dict[str, bytes] = dict(FILES)
    async with proxy(0, {}, files=files) as site:
        here = f"http://127.0.0.1:{site}"
        async with logging_in(origins=[here]) as (provider, port, keys):
            cluster = f"https://127.0.0.1:{port}"
            script = files["/dev/main/static/page.js"].decode().replace("/-/moot.js", f"{cluster}/-/moot.js")
            files["/dev/main/static/page.js"] = script.replace(
                "connect(window.options)", f"connect({{ url: '{cluster}' }})"
            ).encode()
            provider.callbacks.append(f"{here}/dev/main/")
            async with browsing(f"{here}/dev/main/?tab=2#top", tmp_path, "window.client", trusted_key=keys) as page:
                await page.hold_time()
                await page.until("client.status === 'login'")
                await logs_in(page)
                await page.until("client.status === 'connected'")
                assert await page.run("[location.href, openedAt]") == [f"{here}/dev/main/?tab=2#top"] * 2
                await later(page, 0.8 * provider.life_s)
                await page.until("sessionStorage['moot-login'].includes('renewal-1')")
                await page.run("document.querySelector('#click').click()")
                await page.until("document.querySelector('output').textContent === '1'")
                assert await page.run("client.principal") == f"{provider.made.agent}@acme"
                await page.run("void client.logout()")
                await page.until("client.status === 'login'")
                assert page.complaints == []


LATE_TOKEN = """{
  const [asks, forgets] = [fetch, client.forget];
  window.fetch = async (...asked) => {
    const answer = await (await asks(...asked)).json();
    await new Promise((resolve) => (window.arrive = resolve));
    return { ok: true, status: 200, json: async () => answer };
  };
  client.forget = () => (arrive(), forgets());
}"""
"""The provider's next answer arrives in the middle of a logout."""


async def test_a_token_that_arrives_during_the_logout_does_not_log_in(tmp_path: Path) -> None:
    async with (
        secure_with_a_login() as place,
        browsing(place.address, tmp_path, "window.client", trusted_key=place.keys) as page,
    ):
        await page.hold_time()
        await page.until("client.status === 'login'")
        await logs_in(page)
        await page.until("client.status === 'connected'")
        await page.run(LATE_TOKEN)
        await later(page, 3000)
        await page.until("!!window.arrive")
        await page.run("window.isOld = true; void client.logout()")
        status = await page.until("!window.isOld && ['login', 'connected'].includes(window.client?.status) && client.status")
        assert status == "login"


async def test_tabs_share_a_login_and_after_a_logout_the_provider_prompts_until_a_user_logs_in(tmp_path: Path) -> None:
    """The provider still knows who was here, and would let the next one at this computer in under that name."""
    async with logging_in() as (provider, port, keys):
        provider.callbacks.append(f"https://127.0.0.1:{port}/-/login")
        address = f"https://127.0.0.1:{port}/dev/main/"

        async def comes_back(tab: Tab, status: str) -> None:
            await tab.until("window.client?.status === 'login'")
            await tab.run("window.isOld = true")
            await logs_in(tab)
            await tab.until(f"!window.isOld && window.client?.status === '{status}'")

        async with browsing(address, tmp_path, "window.client", trusted_key=keys) as page:
            await comes_back(page, "connected")
            second = await page.another(address)
            await second.until("client.status === 'connected'")
            assert await second.run("[client.principal, client.profile.name]") == [f"{provider.made.agent}@acme", "Änne"]
            assert "renewal" not in await second.run("sessionStorage['moot-login']"), "what renews a token counts once"
            await page.run("void client.logout()")
            await second.until("client.status === 'login'")
            provider.gives_up = True
            await page.run("location.hash = 'route'")  # so the page that hears of it opens another one
            await comes_back(page, "login")
            assert await page.run("client.error.details.cause") == "access_denied"
            provider.gives_up = False
            await comes_back(await page.another(address), "connected")
            await comes_back(page, "connected")
        assert provider.prompts == [None, "login", "login", None]


@pytest.mark.parametrize("offline", [False, True], ids=["in the page", "with an outbox"])
async def test_what_was_written_before_the_login_runs_once(tmp_path: Path, offline: bool) -> None:
    async with secure_with_a_login() as place, browsing("about:blank", tmp_path, "true", trusted_key=place.keys) as page:
        options = json.dumps({"offline": offline})
        await page.call("Page.addScriptToEvaluateOnNewDocument", source=f"window.options = {options}")
        await page.call("Page.navigate", url=f"{place.address}#top")
        await page.until("client.status === 'login'")
        await page.run("[1, 2].forEach(() => document.querySelector('#click').click())")
        assert await page.run("client.unsent") == 2
        await logs_in(page)
        await page.until("client.status === 'connected' && client.unsent === 0")
        await page.until("document.querySelector('output').textContent === '2'")
        assert await page.run("openedAt") == f"{place.address}#top"
        await page.run("location.reload()")
        await page.until("performance.getEntriesByType('navigation')[0].type === 'reload' && client.status === 'connected'")
        await page.run("document.querySelector('#click').click()")
        await page.until("document.querySelector('output').textContent === '3' && client.unsent === 0")
        assert page.complaints == []


async def test_a_revoked_user_can_log_in_again_immediately(tmp_path: Path) -> None:
    revoked: list[Revocation] = []
    async with logging_in(revoked=revoked) as (provider, port, keys):
        provider.now_s = int(time.time()) - 60
        provider.callbacks.append(f"https://127.0.0.1:{port}/-/login")
        async with browsing(f"https://127.0.0.1:{port}/dev/main/", tmp_path, "window.client", trusted_key=keys) as page:
            await page.until("client.status === 'login'")
            await logs_in(page)
            await page.until("client.status === 'connected'")
            revoked.append(Revocation(f"{provider.made.agent}@acme", provider.now_s + REVOKED_AHEAD_S))
            await page.run("location.reload()")
            await page.until("client.status === 'login'")
            provider.now_s += 1  # a token of the same second could be the old one
            await logs_in(page)
            await eventually(lambda: len(provider.tokens) > 2)  # the first new one may have been made before, and is refused
            provider.now_s += REVOKED_AHEAD_S
            await page.until("client.status === 'connected'")


async def test_a_user_whose_login_expired_is_not_treated_as_another_principal(tmp_path: Path) -> None:
    """The space is open to everybody, so the page could go on as `anyone`, with what somebody has written."""
    async with logging_in(EVERYBODY) as (provider, port, keys):
        provider.callbacks.append(f"https://127.0.0.1:{port}/-/login")
        provider.renews = False
        async with browsing(f"https://127.0.0.1:{port}/dev/main/", tmp_path, "window.client", trusted_key=keys) as page:
            await page.until("client.principal === 'anyone@public'")
            await page.hold_time()
            await logs_in(page)
            await page.until(f"client.principal === '{provider.made.agent}@acme'")
            await later(page, provider.life_s)
            await page.until("client.status === 'login'")
            await page.run("document.querySelector('#click').click()")
            assert await page.run("client.unsent") == 1
            own = provider.made.claims["sub"]
            for who, count in (("bob", 0), (own, 1)):
                provider.made.claims["sub"] = who
                await logs_in(page)
                await page.until("client.status === 'connected' && client.unsent === 0")
                await page.until(f"document.querySelector('output').textContent === '{count}'")
                await later(page, provider.life_s)
                await page.until("client.status === 'login'")
            assert page.complaints == []


async def sends_when_it_opens(page: Tab, address: str) -> None:
    """Opens the page with a script that clicks and adds at once, and notes in the tab if the browser would ask to stay."""
    source = """
        Object.defineProperty(window, "openedAt", { set() {
            document.querySelector("#click").click();
            client.document().add("visits");
            addEventListener("beforeunload", (event) => event.defaultPrevented && (sessionStorage.asked = location.href));
        } });
    """
    await page.hold_time()  # what has left over a connection that the page gives up may have run
    await page.call("Page.addScriptToEvaluateOnNewDocument", source=source)
    await page.call("Page.navigate", url=address)


async def clicks_when_all_are_answered(page: Tab) -> Any:
    await page.until("window.client?.status === 'connected' && client.unsent === 0")
    assert await page.run("sessionStorage.asked ?? ''") == ""
    view = await page.run("client.document().read()")
    assert view["visits"] == view["count"]
    return view["count"]


async def test_what_a_page_sends_when_it_opens_waits_for_the_login(tmp_path: Path) -> None:
    """It leaves before the cluster has refused the page. The page that the provider leads to opens only to be replaced."""
    async with secure_with_a_login() as place, browsing("about:blank", tmp_path, "true", trusted_key=place.keys) as page:
        await sends_when_it_opens(page, f"{place.address}#invitation")
        await page.until("window.client?.status === 'login'")
        await logs_in(page)
        assert await clicks_when_all_are_answered(page) == 2, "of the page before the login, and of the one after it"


async def test_a_page_that_takes_its_name_from_a_link_sends_once(tmp_path: Path) -> None:
    async with plain() as place, browsing("about:blank", tmp_path, "true") as page:
        await sends_when_it_opens(page, f"{place.address}?as=ann@acme")
        assert await clicks_when_all_are_answered(page) == 1
        await page.run("Object.assign(document.createElement('a'), { href: '../main/?linked' }).click()")
        await page.until("location.search.includes('linked=&as=')")
        assert await clicks_when_all_are_answered(page) == 2


async def test_a_page_without_a_way_to_log_in_learns_what_the_cluster_is_missing(tmp_path: Path) -> None:
    async with secure() as port:
        address = f"https://127.0.0.1:{port}/dev/main/"
        async with browsing(address, tmp_path, "window.client", trusted_key=await key_of(port)) as page:
            await page.until("client.status === 'refused'")
            assert "moot authority add" in await page.run("client.error.message")
