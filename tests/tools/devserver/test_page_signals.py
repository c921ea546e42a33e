"""Tests that a page is notified immediately when its browser goes offline and when its document gets new code."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.login_pages import CLICKS
from tests.tools.devserver.serving import serving

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; these tests are about a page in a browser"),
]

IS_CONNECTED = "window.client?.status === 'connected' && document.querySelector('output').textContent === '0'"


async def test_a_page_knows_when_its_browser_is_offline(tmp_path: Path) -> None:
    """A node on this machine still answers, and that counts more."""
    async with (
        serving(CLICKS) as server,
        browsing(f"http://127.0.0.1:{server.port}/dev/main/?as=ann", tmp_path, IS_CONNECTED) as page,
    ):
        assert await page.run("dispatchEvent(new Event('offline')), client.status") == "offline"
        await page.until("client.status === 'connected'")
        await page.run("document.querySelector('#click').click()")
        await page.until("document.querySelector('output').textContent === '1'")
        assert page.complaints == []


async def test_a_page_knows_when_it_is_older_than_its_document(tmp_path: Path) -> None:
    package = shutil.copytree(CLICKS, tmp_path / "clicks")
    async with (
        serving(package) as server,
        browsing(f"http://127.0.0.1:{server.port}/dev/main/?as=ann", tmp_path, IS_CONNECTED) as page,
    ):
        assert await page.run("client.subscribe(() => (window.heard = client.outdated)), client.outdated") is False
        code = package / "__init__.py"
        code.write_text(code.read_text().replace("self.count += 1", "self.count += 2"))
        await page.until("(document.querySelector('#click').click(), window.heard)")
        await page.call("Page.reload")
        await page.until("!window.heard && window.client?.status === 'connected' && client.document().view")
        assert await page.run("client.outdated") is False
        assert page.complaints == []
