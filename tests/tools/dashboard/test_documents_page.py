"""Tests for the dashboard's documents screen in a browser, with a real node."""

import asyncio
import json

import pytest

from cluster.tools.dashboard import history_cache, search
from cluster.tools.dashboard.actions import Actions
from tests.tools.dashboard.boards import SPACE, boards
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.dashboard_serving import dashboard

pytestmark = [pytest.mark.slow, pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")]

HELPERS = """
window.all = (selector) => [...document.querySelectorAll(selector)];
window.texts = (selector) => all(selector).map((each) => each.innerText);
window.says = (selector, text) => texts(selector).some((each) => each.includes(text));
window.click = (selector, text) => all(selector).find((each) => each.innerText.includes(text)).click() ?? true;
window.enter = (selector, value) => {
  const input = document.querySelector(selector);
  input.value = value;
  for (const name of ["input", "change"]) input.dispatchEvent(new Event(name, { bubbles: true }));
  return true;
};
"""
LINE = "A line of a chat that is much longer than the forty-eight characters which once fitted, end"


async def refreshed(tab, condition):
    """Wait for a condition, but not for the page's next periodic refresh."""
    await tab.run("document.dispatchEvent(new Event('visibilitychange'))")
    await tab.until(condition)


async def test_the_screen_shows_all_that_exists_and_nothing_that_was_erased(tmp_path, monkeypatch):
    monkeypatch.setattr(search, "DOCUMENTS_PER_PAGE", 3)
    async with (
        boards(tmp_path) as node,
        dashboard(lambda: node.routes, actions=Actions(["--address", node.address])) as page,
        browsing(f"{page.url}#/documents", tmp_path, ready="document.querySelector('#finder-space').value") as tab,
    ):
        await tab.run(HELPERS)
        await tab.call("Emulation.setDeviceMetricsOverride", width=390, height=844, deviceScaleFactor=1, mobile=False)
        await searches_can_be_continued(node, tab)
        await rows_can_be_read_in_full(node, tab)
        await a_row_in_a_window_can_be_explained_and_edited(node, tab)
        await a_revert_applies_to_the_position_that_is_shown(tab)
        await an_erasure_reaches_the_open_page(node, tab)
        monkeypatch.setattr(history_cache, "COMMANDS_MAX", 2)
        await a_long_history_stays_live(node, tab)
        assert tab.complaints == []


async def searches_can_be_continued(node, tab):
    await asyncio.gather(*(node.rename(key, "secret") for key in ("pad", "pad ", "pad1", "pad2", "pad3")))
    await tab.run("enter('#finder-key', 'pad'); enter('#finder-text', 'secret'); all('#finder')[0].requestSubmit()")
    await tab.until("says('#found-note', 'Found in 4 of 4 documents so far')")
    assert await tab.run("all('#found a')[0].firstChild.data") == "pad"
    await tab.run("click('#found-more', 'more')")
    await tab.until("says('#found-note', 'Found in 5 of 5 documents.')")
    await tab.run("""click('#found a', '"pad "')""")
    await tab.until("""says('#document .name', 'boards/"pad "') && says('.value', 'secret')""")


async def rows_can_be_read_in_full(node, tab):
    await node.post("pad ", {f"row{number}": "" for number in range(200)})
    await node.post("pad ", {"warehouse-berlin": LINE, "warehouse-munich": " 1", "warehouse-munich ": "1"})
    await refreshed(tab, "says('.value summary', '203')")
    await tab.run("all('.value details')[0].open = true; click('.value button', 'Show 3 more of 203 rows')")
    assert await tab.run("texts('.records tbody .key').slice(0, 3)") == [
        '"warehouse-munich "',
        "warehouse-munich",
        "warehouse-berlin",
    ]
    assert await tab.run("texts('.records td:last-child').slice(0, 3)") == ['"1"', '" 1"', LINE]
    assert await tab.run("texts('.records tbody .key').at(-1)") == "row0"
    assert await tab.run("all('html, .records .leaf').every((each) => each.scrollWidth <= each.clientWidth)")


async def a_row_in_a_window_can_be_explained_and_edited(node, tab):
    await tab.run("enter('.who input', 'bob@acme')")
    await tab.until("says('.value', 'the latest 5 of 203') && says('.history', 'filters only the state')")
    await tab.run(f"click('.leaf', {json.dumps(LINE)})")
    await tab.until("says('.why li', 'ann@acme post')")
    await tab.run("all('.why details')[0].open = true")
    await tab.until("""enter('.why [name=value]', '"moved"') && enter('.why [name=reason]', 'typo')""")

    await node.rename("pad ", "public")
    await refreshed(tab, "says('.value', 'public') && says('.why form', 'moot doc repair')")
    await tab.run("all('.why form')[0].requestSubmit()")
    await refreshed(tab, "says('.value', 'moved') && says('.why li', 'repair: typo')")


async def a_revert_applies_to_the_position_that_is_shown(tab):
    await tab.run("click('.log button', '1.3')")
    await tab.until("click('.undo summary', '1.3')")
    await tab.until("enter('.undo [name=reason]', 'draft')")
    await tab.run("click('.log button', '1.2')")
    await tab.until("click('.undo summary', '1.2')")
    await tab.until("says('.undo form', '--back-to 1.2 --reason=draft') && says('.value', 'secret')")


async def an_erasure_reaches_the_open_page(node, tab):
    await tab.run("click('summary', 'Send a message')")
    await tab.until("enter('[name=channel]', 'draft')")

    await node.erase("pad ", history=True)
    for key in ("pad", "pad1", "pad2", "pad3"):
        await node.erase(key)
    await refreshed(tab, "says('.status', 'was erased') && says('.value', 'public') && says('.log', 'erase: asked')")
    await tab.until("says('#found-note', 'Found in 0 of 1 document.')")
    assert "secret" not in await tab.run("document.body.outerHTML")
    assert await tab.run("[all('.log tbody tr').length, all('.complaint').length, all('[name=channel]')[0].value]") == [
        1,
        0,
        "draft",
    ]


async def a_long_history_stays_live(node, tab):
    await node.rename("pad ", "one", "two")
    await refreshed(tab, "says('.status', 'more than 2 commands') && all('.log tbody tr').length === 3")
    await tab.run("all('.log button')[1].click()")
    await tab.until(f"""says('.history .notice', "moot doc show '{SPACE}/pad ' --at")""")
    await node.rename("pad ", "three")
    await refreshed(tab, "says('.value', 'three')")
