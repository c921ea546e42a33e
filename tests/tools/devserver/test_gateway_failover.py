"""Tests that a browser page fails over when its node stops or crashes. They use three gateways of one in-memory node."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from cluster.router.server import Gateway
from cluster.router.sessions.session import Dependencies
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.live_backend import DevelopmentBackend
from tests.router.serving import eventually
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing
from tests.tools.devserver.live_pages import COUNT, clicks

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; these tests are about a page in a browser"),
]


def _of(gateway: Gateway) -> Any:
    """The socket of the page at this gateway; None if it is elsewhere."""
    http: Any = gateway._http
    sockets = http._protocols.live.connections if http._protocols else ()
    return next((socket for socket in sockets if not socket._over), None)


@asynccontextmanager
async def three_gateways(folder: Path, dead: set[str]) -> AsyncIterator[tuple[list[Gateway], list[str]]]:
    """Gateways and their addresses. dead: addresses that they do not tell pages any more."""
    node = DevelopmentNode(clicks(folder), lambda: time.time_ns() // 1_000_000, seed=1)
    node.look_at_files()
    backend = DevelopmentBackend(node, lambda: None)
    addresses: list[str] = []

    def told() -> Dependencies:
        return Dependencies("c1", [address for address in addresses if address not in dead], addresses)

    gateways = [Gateway(backend, dependencies=told) for _ in range(3)]
    addresses += [f"127.0.0.1:{await gateway.start()}" for gateway in gateways]
    try:
        yield gateways, addresses
    finally:
        for gateway in gateways:
            await gateway.stop(grace_ms=0)


@asynccontextmanager
async def opened(address: str, folder: Path) -> AsyncIterator[Tab]:
    """The page at a gateway. Its time passes when the test says so."""
    async with browsing("about:blank", folder, "true") as page:
        await page.hold_time()
        await page.call("Page.navigate", url=f"http://{address}/dev/main/?as=ann@acme")
        await page.until(f"{COUNT} === '0'")
        yield page


async def with_the_page(gateways: list[Gateway]) -> Gateway:
    """The one that has the page, once that is not on its way from one to another."""
    await eventually(lambda: sum(_of(each) is not None for each in gateways) == 1)
    return next(filter(_of, gateways))


async def test_a_page_outlives_its_node(tmp_path: Path) -> None:
    dead: set[str] = set()
    async with three_gateways(tmp_path, dead) as (gateways, addresses), opened(addresses[0], tmp_path) as page:
        # The phone has another network: its socket is dead, and only the page is told. What it has open is at its gateway.
        _of(gateways[0])._transport.pause_reading()
        await page.run("document.querySelector('button').click()")
        await page.run("dispatchEvent(new Event('online')); pass(2000)")
        await page.until(f"{COUNT} === '1'")
        assert [_of(each) for each in gateways[1:]] == [None, None]

        await page.run("setInterval(() => pass(100), 50)")
        dead.add(addresses[0])
        await gateways[0].stop()  # it says goodbye
        await page.run("document.querySelector('button').click()")
        await page.until(f"{COUNT} === '2'")

        serving = await with_the_page(gateways[1:])
        await serving._server.stop(0)  # type: ignore[union-attr]  # it dies without a word
        await page.run("document.querySelector('button').click()")
        await page.until(f"{COUNT} === '3'")

        # The last one hangs: it hears nothing on this connection any more. A page asks when somebody returns to it.
        last = await with_the_page([each for each in gateways[1:] if each is not serving])
        _of(last)._transport.pause_reading()
        await page.run("document.querySelector('button').click()")
        await page.run("document.dispatchEvent(new Event('visibilitychange', { bubbles: true }))")
        await page.until(f"{COUNT} === '4'")
        assert page.complaints == []


async def test_a_redirect_is_invisible_to_the_page(tmp_path: Path) -> None:
    async with three_gateways(tmp_path, set()) as (gateways, addresses), opened(addresses[0], tmp_path) as page:
        _of(gateways[0]).send_on(addresses[2])
        await eventually(lambda: _of(gateways[2]) is not None and _of(gateways[0]) is None)
        await page.run("document.querySelector('button').click()")
        await page.until(f"{COUNT} === '1'")
        assert page.complaints == []


@pytest.mark.parametrize("returns", [False, True], ids=["a page that is seen", "a page to which somebody returns"])
async def test_a_gateway_that_hangs_is_left_in_time(tmp_path: Path, returns: bool) -> None:
    """Within 15 seconds, although the page has nothing to send, and within 2 if somebody comes back to the page."""
    async with three_gateways(tmp_path, set()) as (gateways, addresses), opened(addresses[0], tmp_path) as page:
        _of(gateways[0])._transport.pause_reading()
        if returns:
            await page.run("document.dispatchEvent(new Event('visibilitychange', { bubbles: true })); pass(2000)")
        else:
            await page.run("pass(9500); pass(5500)")
        await eventually(lambda: any(_of(each) for each in gateways[1:]))
        await page.run("document.querySelector('button').click()")
        assert await page.until(f"{COUNT} !== '0' && {COUNT}") == "1"
        assert page.complaints == []
