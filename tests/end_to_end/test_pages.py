"""Tests for two browser pages that write continuously while each node is killed, paused and stopped, and code is upgraded."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing
from tests.tools.devserver.live_pages import NOTES

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; this test is about pages in a browser")

NAMES = ("ann@acme", "ben@acme")
COUNT_WHOLE_VIEWS = """
window.wholeViews = 0;
window.WebSocket = class extends WebSocket {
  constructor(...given) {
    super(...given);
    this.addEventListener("message", ({ data }) => {
      for (const { delta } of JSON.parse(data).events ?? []) if (delta?.view) wholeViews++;
    });
  }
};
"""
WRITE = """
Object.assign(window, { sent: 0, answered: 0, wrong: [], writing: true });
const name = new URLSearchParams(location.search).get("as");
notes.subscribe((view) => {
  const own = view.said.filter((text) => text.startsWith(name));
  if (own.length !== sent || own.some((text, place) => text !== `${name} ${place}`)) wrong.push([sent, own]);
});
const write = () => {
  if (!writing) return;
  const text = `${name} ${sent++}`;
  notes.send("say", { text }, { optimistic: (view) => ({ ...view, said: [...view.said, text] }) }).then(() => {
    answered++;
  });
  area.setRangeText(name[0], area.selectionEnd, area.selectionEnd, "end");
  area.dispatchEvent(new InputEvent("input"));
  setTimeout(write, 50);
};
write();
"""


async def goes_on(tabs: list[Tab]) -> None:
    """Wait until something is answered that each page sends from now on."""
    for tab, sent in [(tab, await tab.run("sent")) for tab in tabs]:
        await tab.until(f"answered > {sent}")


async def fail_in_turn(live: LiveCluster, tabs: list[Tab]) -> None:
    """Kill one node, pause the next and stop the third, until each was everything. So each fault meets a node with a page.

    A fault lasts until both pages have made progress. `tests/router/hung_gateways.mjs` checks, in simulated time, how soon a
    page leaves a silent node.
    """
    for first in range(3):
        killed, paused, stopped = live.nodes[first:] + live.nodes[:first]
        await live.kill(killed)
        await goes_on(tabs)
        live.start_all()
        await live.healthy()
        await asyncio.to_thread(live.local.pause, paused)
        for tab in tabs if first else ():  # the first time they notice it by themselves, and then somebody comes back to them
            await tab.run("document.dispatchEvent(new Event('visibilitychange', { bubbles: true }))")
        await goes_on(tabs)
        live.local.resume(paused)
        await live.healthy()
        await live.stop(stopped)
        await goes_on(tabs)
        live.start_all()
        await live.healthy()


@pytest.mark.extended
async def test_pages_lose_nothing_whatever_happens_to_the_nodes(folder: Path, tmp_path: Path) -> None:
    """They show each own message at once and once, and get a whole view only at the beginning and from new code."""
    older, newer = (shutil.copytree(NOTES, tmp_path / name / "notes") / "__init__.py" for name in ("older", "newer"))
    source = older.read_text().replace("window=latest(2)", "")  # a new leader does not know which rows a window has shown
    older.write_text(source)
    newer.write_text(source.replace("(Document, ", "(Document, version=2, "))
    async with LiveCluster(folder, shards=1) as live, browsing("about:blank", tmp_path, ready="true") as ann:
        await live.deploy("notes", older.parent)
        tabs = [ann, await ann.another("about:blank")]
        for tab, name, node in zip(tabs, NAMES, live.nodes, strict=False):
            await tab.call("Page.addScriptToEvaluateOnNewDocument", source=COUNT_WHOLE_VIEWS)
            await tab.call("Page.navigate", url=f"http://{node.address}/notes/main/?as={name}")
        for tab in tabs:
            await tab.until("window.area?.readOnly === false")
            await tab.run(WRITE)

        await fail_in_turn(live, tabs)
        assert [await tab.run("wholeViews") for tab in tabs] == [1, 1]
        await live.deploy("notes", newer.parent)
        await goes_on(tabs)

        sent = [await tab.run("writing = false, sent") for tab in tabs]
        for tab in tabs:
            await tab.until("answered === sent && text.settled().then(() => true)")
        async with live.client() as client:
            document = await client.read("notes", "main")
        for tab in tabs:
            await tab.until(f"notes.position.index >= {document.position.index}")
            assert await tab.run("notes.view") == {**document.value, "cursors": {}}
            assert await tab.run("area.value") == document.value["body"]
            assert await tab.run("wrong") == []
            assert await tab.run("wholeViews") <= 2
            assert tab.complaints == []
        assert sorted(document.value["said"]) == sorted(
            f"{name} {number}" for name, count in zip(NAMES, sent, strict=True) for number in range(count)
        )
        assert sorted(document.value["body"]) == ["a"] * sent[0] + ["b"] * sent[1]
