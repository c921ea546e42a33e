"""The application's pages in Chromium, where Ann logs in at the provider."""

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager, suppress

from tests.production.deployment import Site
from tests.production.machines import BALANCER, PROVIDER
from tests.tools.devserver.browser import Refused, Tab, browsing

STATE = "[location.href, window.client?.status, window.client?.error?.message].join(' ')"


class Pages:
    """One tab per URL, which stays open from its first use to the end of the test."""

    def __init__(self, runner: asyncio.Runner, blank: Tab) -> None:
        self._runner, self._blank = runner, blank
        self._tabs: dict[str, Tab] = {}

    def add(self, url: str, text: str, *, new_login: bool) -> None:
        """Send an entry, and wait until the page shows it."""
        self._runner.run(self._add(url, text, new_login=new_login))

    async def _add(self, url: str, text: str, *, new_login: bool) -> None:
        first_visit = url not in self._tabs
        if first_visit:
            self._tabs[url] = await self._blank.another(url)
        tab = self._tabs[url]

        try:
            if first_visit:
                await _log_in(tab)
            await _write(tab, text)
            if new_login:
                await leave(tab, "client.logout()")
                await _log_in(tab)
        except TimeoutError:
            raise AssertionError(f"the page is stuck: {await tab.run(STATE)}") from None


async def leave(tab: Tab, call: str) -> None:
    """Make a call that navigates, and wait until the application has loaded again."""
    with suppress(Refused):  # the navigation can overtake the response
        await tab.run(f"window.left = true; void {call}")
    await tab.until("!window.left && Boolean(client)")


async def _log_in(tab: Tab) -> None:
    await tab.until("client.status === 'login'")
    await leave(tab, "client.login()")
    await tab.until("client.status === 'connected' || Boolean(client.error)")
    assert await tab.run("client.principal") == "ann@acme", await tab.run(STATE)
    assert await tab.run("client.profile.groups.length") == 200, "the token must carry all groups"


async def _write(tab: Tab, text: str) -> None:
    assert await tab.run("client.status") not in ("login", "refused"), await tab.run(STATE)
    await tab.run(f"client.document().send('add', {{ text: '{text}' }})")
    await tab.until(f"document.body.textContent.includes('{text}')")
    assert not tab.complaints, tab.complaints


@contextmanager
def open_browser(site: Site) -> Iterator[Pages]:
    """Start Chromium in the calling thread's network."""
    names = ",".join(f"MAP {name} {site.machines[name].address}" for name in (BALANCER, PROVIDER))
    flags = (f"--host-resolver-rules={names}", "--no-proxy-server", "--log-level=3")
    browser = browsing("about:blank", site.laptop.folder, "true", trusted_key=site.authority.key_hash(), flags=flags)
    with asyncio.Runner() as runner:
        stack = AsyncExitStack()
        try:
            yield Pages(runner, runner.run(stack.enter_async_context(browser)))
        finally:
            runner.run(stack.aclose())
