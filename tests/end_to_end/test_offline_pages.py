"""Tests that a page that is edited, closed and reopened offline sends its messages when the network returns."""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster
from tests.end_to_end.clusters import soon
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.live_pages import NOTES

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; this test is about pages in a browser")

READY = "window.area?.readOnly === false"
KEPT = """
caches.open("moot").then(async (cache) => {
  const files = ["/notes/main/static/page.js", "/-/moot.js", "/-/offline.js"];
  const kept = await Promise.all([location.href, ...files].map((file) => cache.match(file, { ignoreVary: true })));
  return kept.every((response) => response);
})
"""
DEAF = """
client.link.socket.onmessage = null;
window.WebSocket = class {
  constructor() {
    setTimeout(() => this.onclose());
  }
  close() {}
};
"""
SHOWN = "[notes.view?.said, client.outbox.map(({ parameters }) => parameters.text)]"


@pytest.mark.extended
async def test_a_page_opens_without_a_network_and_each_message_runs_once(folder: Path, tmp_path: Path) -> None:
    """One has run before its answer was lost. The node that the page came from is not back when the others are."""
    async with LiveCluster(folder, shards=1) as live:
        await live.deploy("notes", NOTES)
        url = f"http://{live.nodes[0].address}/notes/main/?as=ann@acme&offline"
        async with browsing(url, tmp_path, ready=READY) as page:
            await page.run("notes.send('say', { text: 'one' })")
            await page.until("notes.view.said.length === 1")
            await page.until(KEPT)
            await page.run("window.isOld = true")
            await page.call("Page.navigate", url="about:blank")
            await page.until("location.href === 'about:blank'")
            await page.run("history.back()")
            await page.until(f"!window.isOld && {READY} && notes.view.said.length === 1")
            await page.until("client.status === 'connected' && client.unsent === 0")  # the view may be the kept one

            await page.run(DEAF)
            await page.run("void notes.send('say', { text: 'two' })")
            async with live.client() as client:

                async def has_run() -> None:
                    assert (await client.read("notes", "main")).value["said"] == ["one", "two"]

                await soon(has_run)
            await live.kill_all()
            await page.run("void notes.send('say', { text: 'three' })")
            await page.until("client.outbox.length === 2 && client.kept.isComplete")
            await page.call("Page.navigate", url="about:blank")
            await page.until("location.href === 'about:blank'")
            await page.call("Page.navigate", url=url)
            await page.until(f"{READY} && client.outbox.length === 2")
            assert await page.run(SHOWN) == [["one"], ["two", "three"]]

            await page.run("void notes.send('say', { text: 'four' })")
            for node in live.nodes[1:]:
                live.local.start(node)
            await page.until("client.unsent === 0 && notes.view.said.length > 3")
            assert await page.run(SHOWN) == [["one", "two", "three", "four"], []]
            assert page.complaints == []
