"""Tests that the page of `moot dev` says what is true and keeps the user's input when things go wrong. They share a browser."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import pytest_asyncio

from cluster.foundation.session.operations import Kind
from tests.tools.devserver.browser import CHROMIUM, TWO_VIEWERS, Tab, browsing
from tests.tools.devserver.stoppable import StoppableServer, stoppable

DESK = Path(__file__).with_name("desk.py").read_text()
TYPO = DESK.replace("class Rude(Refused):", "class Rude(Refused)")
DRAFT = "formOf(0, 'comment').querySelector('[name=text]')"

pytestmark = [
    pytest.mark.slow,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; these tests are about a page in a browser"),
]


@dataclass
class Desk:
    """A tab that shows a ticket to alice, who is an agent, and to ben, who is not."""

    tab: Tab
    server: StoppableServer

    def send(self, space: str, channel: str, **parameters: object) -> None:
        node = self.server.page.node
        node.reply(*node.submit("alice", node.document(space, "main"), Kind.SEND, channel, json.dumps(parameters).encode()))

    def save(self, source: str) -> None:
        self.server.path.write_text(source)

    async def create(self) -> None:
        self.send("orgs", "employ", agents=["alice@local"])
        await self.tab.press(0, "Create the document")
        await self.shows(0, ".view", "comments")

    async def shows(self, viewer: int, part: str, text: str) -> None:
        element = f"viewer({viewer}).querySelector('{part}')"
        await self.tab.until(f"{element}.checkVisibility() && {element}.innerText.includes({json.dumps(text)})")

    async def has_outcome(self) -> bool:
        return await self.tab.run("viewer(0).querySelector('.outcome').checkVisibility()")

    async def enter(self, element: str, text: str) -> None:
        await self.tab.run(f"{element}.value = {json.dumps(text)}; {element}.dispatchEvent(new Event('change'))")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def tab(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Tab]:
    async with browsing("about:blank", tmp_path_factory.mktemp("browser"), "true") as opened:
        await opened.call("Page.addScriptToEvaluateOnNewDocument", source="window.confirm = () => true")
        yield opened


@pytest_asyncio.fixture(loop_scope="module")
async def desk(tab: Tab, tmp_path: Path) -> AsyncIterator[Desk]:
    path = tmp_path / "desk.py"
    path.write_text(DESK)
    async with stoppable(path) as server:
        await tab.call("Page.navigate", url=f"{server.url}/?as=alice&as=ben&space=tickets")
        await tab.until(f"location.origin === '{server.url}' && {TWO_VIEWERS}")
        made = Desk(tab, server)
        await made.create()
        yield made
        await tab.call("Page.navigate", url="about:blank")
    complaints = tab.complaints
    tab.complaints = []
    assert complaints == []


async def test_each_failed_save_is_shown_with_its_reason_and_the_page_recovers_from_all(desk: Desk) -> None:
    tab = desk.tab
    await tab.press(0, "comment", text="printer", is_urgent="0")
    await desk.shows(0, ".view", "printer")

    hook = "\n    @on.upgrade(since=1)\n    def convert(self, ctx: Command) -> None:\n        self.urgent //= 0\n"
    desk.save(DESK.replace('space="tickets"', 'space="tickets", version=2') + hook)
    await tab.until("findings.innerText.includes('ZeroDivisionError') && save.classList.contains('stale')")
    assert await tab.run("[save.innerText, consent.checkVisibility()]") == [
        "version 1, save 1, latest save not deployed",
        False,
    ]
    await tab.press(0, "comment", text="scanner")
    await desk.shows(0, ".outcome", "returned 2")

    desk.save(DESK.replace("self.comments", "self.notes").replace("comments: ", "notes: "))
    await tab.until("consent.checkVisibility() && findings.innerText.includes('comments was removed')")
    await tab.run("consent.click()")
    await tab.until("findings.hidden && viewer(0).querySelector('.view').innerText.includes('notes')")

    desk.save(TYPO)
    await tab.until("findings.innerText.includes('still running')")
    await tab.run(f"{DRAFT}.value = 'unsent'; restart.click()")
    await tab.until("findings.innerText.includes('no code is running')")
    await desk.shows(0, ".view", "No code is deployed")
    desk.save(DESK)
    await tab.until("findings.hidden && save.innerText === 'version 1, save 1'")
    await desk.create()
    assert await tab.run(f"{DRAFT}.value") == "unsent"


async def test_input_stays_until_it_is_sent_and_then_the_whole_form_is_reset(desk: Desk) -> None:
    tab = desk.tab
    inputs = "[...formOf(0, 'comment').querySelectorAll('input, select')].map((each) => each.value)"
    await tab.press(0, "comment", text="rude", is_urgent="0")
    await desk.shows(0, ".outcome", "Rude")
    await tab.run(f"type(0, 'arguments of found', {{ word: 'ru' }}); {DRAFT}.focus()")
    await desk.shows(0, ".view", "found")

    desk.save(DESK.replace("is_urgent: bool = False", "is_urgent: bool = False, reset: list[str] | None = None"))
    await tab.until("formOf(0, 'comment').querySelector('[name=reset]')")
    assert await tab.run(inputs) == ["rude", "0"]
    assert await tab.run(f"document.activeElement === {DRAFT}")
    assert not await desk.has_outcome(), "the refusal came from other code"
    await desk.shows(0, ".view", "found")

    await tab.press(0, "comment", text=" polite ", reset=" a \n\nb")
    await tab.until(f"{DRAFT}.value === ''")
    assert await tab.run(inputs) == ["", ""]
    sent = await tab.until("log.rows[0].textContent.includes('polite') && log.querySelector('code').textContent")
    assert json.loads(sent.removeprefix("comment")) == {"text": " polite ", "is_urgent": True, "reset": [" a ", "", "b"]}


async def test_a_double_click_sends_once(desk: Desk) -> None:
    tab = desk.tab
    await tab.run(f"{DRAFT}.value = 'once'")
    for count in (1, 2):
        box = await tab.run("formOf(0, 'comment').querySelector('button').getBoundingClientRect().toJSON()")
        for kind in ("mousePressed", "mouseReleased"):
            await tab.call(
                "Input.dispatchMouseEvent", type=kind, x=box["x"] + 9, y=box["y"] + 9, button="left", clickCount=count
            )
        await desk.shows(0, ".view", "once")
    await tab.press(0, "comment", text="next")
    await desk.shows(0, ".view", "next")
    assert await tab.run("viewer(0).querySelectorAll('.view tbody tr').length") == 2


async def test_denied_raising_and_empty_views_say_so_until_that_ends(desk: Desk) -> None:
    tab = desk.tab
    await desk.shows(1, ".view", "ben may not see this document")
    assert await tab.run("viewer(1).querySelectorAll('form').length") == 0
    await desk.shows(0, ".view", "ZeroDivisionError")
    await tab.press(0, "comment", text="printer")
    await tab.until("!viewer(0).querySelector('.view').innerText.includes('ZeroDivisionError')")

    desk.send("orgs", "employ", agents=[])
    await desk.shows(0, ".view", "may not see")
    desk.send("orgs", "employ", agents=["alice@local"])
    await desk.shows(0, ".view", "printer")

    await desk.enter("space", "orgs")
    await desk.shows(0, ".view", "shows no values to alice")


async def test_an_outcome_ends_with_its_principal_or_document_and_a_reload_keeps_the_exact_key(desk: Desk) -> None:
    tab = desk.tab
    assert await desk.has_outcome()
    await desk.enter("viewer(0).querySelector('.who')", "eve")
    assert not await desk.has_outcome()
    await desk.shows(0, ".view", "eve may not see")
    await desk.enter("viewer(0).querySelector('.who')", "alice")
    await tab.press(0, "comment", text="printer")
    await desk.shows(0, ".outcome", "returned 1")

    await desk.enter("key", "main ")
    assert not await desk.has_outcome()
    await desk.shows(0, ".view", "“main ” does not exist yet")
    await tab.run("window.isOld = true; location.reload()")
    await tab.until("!window.isOld && key.value === 'main ' && formOf(0, 'Create the document')")

    await desk.enter("key", "x" * 2000)
    await desk.shows(0, ".view", "INVALID_NAME")
    await desk.enter("key", "main")
    await desk.shows(0, ".view", "printer")


async def test_a_stopped_server_is_shown_and_nothing_is_sent_to_the_next_one(desk: Desk) -> None:
    tab = desk.tab
    await desk.server.stop()
    await tab.press(0, "comment", text="unsent")
    await tab.until("problem.innerText.includes('not responding') && save.innerText === 'not connected'")
    await desk.shows(0, ".view", "Not connected")
    await desk.shows(0, ".outcome.bad", "comment")

    await desk.server.start()
    await desk.shows(0, ".view", "does not exist yet")
    assert (await tab.run("problem.checkVisibility()"), await desk.has_outcome()) == (False, False)
    await desk.create()
    await tab.until("log.rows.length === 1")
    assert await tab.run(f"{DRAFT}.value") == "unsent"


async def test_eight_tabs_all_follow_the_document_and_the_code(desk: Desk) -> None:
    url = await desk.tab.run("location.href")
    others = [await desk.tab.another(url) for _ in range(7)]
    try:
        for each in others:
            await each.until("log.rows.length === 1")
        await desk.tab.press(0, "comment", text="printer")
        desk.save(TYPO)
        for each in (desk.tab, *others):
            await each.until("log.innerText.includes('printer') && viewers.innerText.includes('printer') && !findings.hidden")
    finally:
        for each in others:
            await each.call("Page.navigate", url="about:blank")


async def test_a_phone_reaches_long_text_every_key_and_every_command(desk: Desk) -> None:
    tab = desk.tab
    await tab.call("Emulation.setDeviceMetricsOverride", width=390, height=800, deviceScaleFactor=1, mobile=False)
    await tab.press(0, "comment", text="gooseberry")
    await desk.shows(0, ".view tbody", "letters")
    await tab.until("log.innerText.includes('gooseberry')")
    broken = """[...document.querySelectorAll('.view td .value, .log td:not(:has(code))')].filter((one) => {
        const range = document.createRange();
        range.selectNodeContents(one);
        return !one.innerText.includes(' ') && new Set([...range.getClientRects()].map((line) => line.top)).size > 1;
    }).map((one) => one.innerText)"""
    assert await tab.run(broken) == []

    await tab.press(0, "comment", text=f"{'long' * 600}end")
    await desk.shows(0, ".view", "longend")
    await tab.press(0, "remove", row=await tab.run("viewer(0).querySelector('.view tbody td').innerText"))
    await tab.until("!viewer(0).querySelector('.view').innerText.includes('gooseberry')")
    await tab.until("log.querySelector('button').click() ?? true")
    await tab.until("log.innerText.includes('longend')")
    assert await tab.run("document.documentElement.scrollWidth <= innerWidth")

    for _ in range(300):
        desk.send("tickets", "comment", text="more")
    await tab.until("log.rows.length === 300 && older.checkVisibility()")
    await tab.run("older.click()")
    await tab.until("log.rows.length === 304 && older.hidden")
    await tab.call("Emulation.clearDeviceMetricsOverride")
