"""Tests for what a page stores in the browser, and for which user. A scripted class in the page fakes the cluster."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.tools.devserver.browser import CHROMIUM, Tab, browsing
from tests.tools.devserver.live_pages import NOTES
from tests.tools.devserver.serving import serving

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; these tests are about a page in a browser"),
]

CLUSTER = """(async () => {
Object.assign(window, { sent: [], seen: [], errors: [], refused: [], cluster: %s });
window.addEventListener("unhandledrejection", (event) => errors.push(event.reason.reason));
Object.defineProperty(navigator, "onLine", { get: () => cluster.principal !== null || cluster.isDown });
window.WebSocket = class {
  constructor() {
    setTimeout(() => (cluster.principal === null ? this.onclose() : this.onopen()));
  }
  say(message) {
    setTimeout(() => this.onmessage?.({ data: JSON.stringify(message) }));
  }
  send(text) {
    const { open, operations = [] } = JSON.parse(text);
    if (text === "{}") this.say({});
    if (open) this.session = open.session;
    const { principal, id, view, answers } = cluster;
    if (open?.client_name) this.say({ opened: { principal, cluster_id: id, time_ms: Date.now() } });
    for (const { id, watch, sequence, send } of operations) {
      const position = { epoch: 1, index: 1 };
      if (watch) this.say({ events: [{ delta: { watch: id, position, view: { text: view, rows: watch.query } } }] });
      if (sequence) sent.push([send.payload, this.session, sequence]);
      if (sequence && answers) this.say({ events: [{ reply: { id, position, payload: 1 } }] });
    }
  }
  close() {}
};
%s;
import("/-/moot.js").then(({ connect }) => {
  window.client = connect({ offline: true });
  window.notes = client.document("notes/a", { arguments: %s });
  window.queries = ["Boards", "Cards"].map((name) => client.query("notes", name));
  for (const query of queries) query.subscribe(() => {});
  notes.subscribe((view) => seen.push(view?.text ?? null));
  const send = notes.send;
  notes.send = (channel, payload) => void send(channel, payload).catch(({ reason }) => refused.push(reason));
});
})()"""
ASKS = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"
"""Whether the browser asks before the page is left."""
LATE_MS = 3000
"""After so long a page goes on without its database. That of a busy machine may take longer."""
OUTBOX = "client.outbox.map(({ parameters }) => parameters)"


class Browser:
    """Opens pages of one site, one after the other."""

    def __init__(self, tab: Tab, url: str) -> None:
        self.tab = tab
        self._url = url

    async def open(
        self,
        principal: str | None,
        view: str = "",
        *,
        tab: Tab | None = None,
        before: str = "",
        arguments: Any = None,
        **more: Any,
    ) -> Tab:
        """Load a page. principal: who it is for the cluster; None if there is no network. before: runs before the client."""
        cluster = {"principal": principal, "view": view, "id": "c1", "answers": False, **more}
        page = tab or self.tab
        await leave(page)
        await page.call("Page.navigate", url=self._url)
        await page.until("document.readyState === 'complete' && location.protocol === 'http:'")
        await page.run(CLUSTER % (json.dumps(cluster), before, json.dumps(arguments or {})))
        await page.until("client && (cluster.principal === null ? !!client.kept : client.status === 'connected')")
        if principal is None:
            assert await page.run("navigator.onLine || client.status === 'offline'"), "at once, if the browser says so"
        return page

    async def another(self) -> Tab:
        tab = await self.tab.another("about:blank")
        await tab.hold_time(LATE_MS)
        return tab


@asynccontextmanager
async def site(folder: Path) -> AsyncIterator[Browser]:
    async with serving(NOTES) as server:
        url = f"http://127.0.0.1:{server.port}/-/moot.d.ts"
        async with browsing(url, folder, ready="true") as tab:
            await tab.hold_time(LATE_MS)
            yield Browser(tab, url)


async def leave(page: Tab) -> None:
    """Leave the page once it has stored its messages, as a user does who heeds the browser's warning."""
    await page.until("!window.client?.kept?.unsaved.size")
    await page.call("Page.navigate", url="about:blank")
    await page.until("location.href === 'about:blank'")  # a navigation that overtakes this one may never end


async def saved(page: Tab) -> None:
    """Wait until a view is on the disk."""
    await page.until("seen.at(-1) && queries.every(({ rows }) => rows)")
    await page.run("client.kept.views.save()")


async def looked_up(page: Tab) -> None:
    """Wait until a page without a network shows what the disk has for it."""
    await page.until("client.kept.isAlone")
    await page.run("client.kept.who && client.kept.views.show(client.kept.owner, () => false)")  # it asks after the page did
    await page.run("new Promise(requestAnimationFrame)")


async def test_no_user_sees_or_sends_what_another_user_left_behind(tmp_path: Path) -> None:
    async with site(tmp_path) as browser:
        page = await browser.open("ann@acme", "secret")
        await page.run("notes.send('say', 'one')")
        await page.until("sent.length === 1")
        (one,) = await page.run("sent")
        await saved(page)

        page = await browser.open(None)
        await page.until("seen.at(-1) === 'secret' && queries.every(({ rows }) => rows) && client.outbox.length")
        assert await page.run(f"[{OUTBOX}, queries.map(({{ rows }}) => rows)]") == [["one"], ["Boards", "Cards"]]

        page = await browser.open(None, isDown=True)  # anybody may have come
        await page.until("client.failures > 2 && seen.length")
        assert await page.run(f"[seen, {OUTBOX}]") == [[None], []]

        page = await browser.open("ben@acme", "ben's")
        await page.until('seen.at(-1) === "ben\'s"')
        assert await page.run("seen.includes('secret')") is False
        assert await page.run(f"[sent, {OUTBOX}, client.unsent]") == [[], [], 0]
        await saved(page)

        page = await browser.open(None)
        await page.until('seen.at(-1) === "ben\'s"')
        assert await page.run(OUTBOX) == []

        page = await browser.open("ann@acme", answers=True)
        await page.until("sent.length === 1 && client.unsent === 0")
        assert await page.run("sent") == [one]
        assert await page.run("errors") == []


async def test_a_page_ends_when_it_has_messages_of_another_user(tmp_path: Path) -> None:
    async with site(tmp_path) as browser:
        await saved(await browser.open("ann@acme", "secret"))
        page = await browser.open(None)
        await page.until("seen.at(-1) === 'secret'")
        await page.run("for (let count = 0; count <= 1000; count++) notes.send('say', 'mine')")
        await page.until("refused.length")
        assert await page.run("[refused, client.unsent]") == [["OVERLOADED"], 1000]
        await page.until("client.kept.isComplete")
        await page.run("cluster.principal = 'ben@acme'")
        await page.until("client.status === 'refused'")
        assert await page.run("[client.error.reason, notes.view ?? null, sent]") == ["OUTCOME_UNKNOWN", None, []]

        page = await browser.open("ben@acme")
        assert await page.run(OUTBOX) == []
        page = await browser.open("ann@acme", answers=True)
        await page.until("sent.length === 1000 && client.unsent === 0")


async def test_a_log_out_deletes_everything_and_other_tabs_keep_nothing(tmp_path: Path) -> None:
    async with site(tmp_path) as browser:
        first = await browser.open("ann@acme", "secret")
        await first.run("notes.send('say', 'one')")
        await saved(first)
        second = await browser.open("ann@acme", "secret", tab=await browser.another())
        await second.run("notes.send('say', 'two')")
        await second.until("sent.length === 1")
        await saved(second)
        await second.run("client.forget()")
        await first.until("!client.kept")
        assert await first.run("[indexedDB.databases(), caches.keys()].length && indexedDB.databases()") == []
        await first.run("notes.send('say', 'three')")
        await first.until("sent.length === 2")

        assert await first.run(ASKS)
        page = await browser.open(None, tab=second)
        await looked_up(page)
        assert await page.run(f"[seen, {OUTBOX}]") == [[None], []]


async def test_messages_to_a_cluster_that_is_gone_are_never_sent_twice(tmp_path: Path) -> None:
    async with site(tmp_path) as browser:
        page = await browser.open("ann@acme", "old")
        await page.run("notes.send('say', 'sent')")
        await page.until("sent.length === 1")
        await saved(page)
        page = await browser.open(None)
        await page.run("notes.send('say', 'never sent')")
        await page.until("client.unsent === 2")

        page = await browser.open("ann@acme", "new", id="c2", answers=True)
        await page.until("client.unsent === 0 && errors.length")
        assert await page.run("[errors, sent.map(([payload]) => payload)]") == [["OUTCOME_UNKNOWN"], ["never sent"]]


async def test_the_browser_asks_before_leaving_until_a_message_is_stored(tmp_path: Path) -> None:
    """Leaving aborts a transaction that waits for another one."""
    block_database = """{
      const writes = client.kept.disk.database.transaction("writes", "readwrite").objectStore("writes");
      const hold = () => window.isReleased || (writes.count().onsuccess = hold);
      void hold();
    }"""
    async with site(tmp_path) as browser:
        page = await browser.open("ann@acme")
        await page.run(block_database)
        await page.run("notes.send('say', 'one')")
        await page.until("sent.length === 1")
        assert await page.run(ASKS)
        await page.run("window.isReleased = true; client.kept.writing")
        assert not await page.run(ASKS)


async def test_a_session_that_is_ahead_of_a_corrected_clock_keeps_no_page_out(tmp_path: Path) -> None:
    """Nodes end a connection that names such a session."""
    async with site(tmp_path) as browser:
        page = await browser.open("ann@acme", before="Date.now = () => 4e12")
        await page.run("notes.send('say', 'one')")
        await page.until("sent.length === 1")
        page = await browser.open("ann@acme", answers=True)
        await page.until("errors.length")
        assert await page.run("[errors, sent, client.unsent]") == [["OUTCOME_UNKNOWN"], [], 0]


async def test_a_tab_takes_over_the_messages_of_another_one_when_that_is_closed(tmp_path: Path) -> None:
    async with site(tmp_path) as browser:
        first = await browser.open("ann@acme")
        await first.run("notes.send('say', 'first')")
        await first.until("sent.length === 1")
        (sent,) = await first.run("sent")
        second = await browser.open("ann@acme", tab=await browser.another())
        await second.run("notes.send('say', 'second')")
        await second.until("sent.length === 1")
        assert await second.run(OUTBOX) == ["second"]
        await leave(first)
        await second.until("sent.length === 2")
        assert await second.run("sent[1]") == sent
        await second.run("client.kept.writing")
        assert await second.run(f"[{OUTBOX}, {ASKS}]") == [["first", "second"], False]


async def test_views_are_stored_for_their_arguments(tmp_path: Path) -> None:
    async with site(tmp_path) as browser:
        for word in ("tea", "cup"):
            await saved(await browser.open("ann@acme", word, arguments={"found": {"word": word}}))
        for word, seen in (("tea", "tea"), ("cup", "cup"), ("pot", None)):
            page = await browser.open(None, arguments={"found": {"word": word}})
            await looked_up(page)
            assert await page.run("seen.at(-1)") == seen


async def test_a_page_works_without_storage(tmp_path: Path) -> None:
    """In a private window, with a database that hangs, and when a newer client has another format."""
    private = "Object.defineProperty(window, 'indexedDB', { get() { throw new Error('private'); } })"
    newer = "await new Promise((done) => (indexedDB.open('moot', 99).onsuccess = ({ target }) => done(target.result.close())))"
    hangs = f"indexedDB.open = () => (setTimeout(() => pass({LATE_MS})), {{}})"
    async with site(tmp_path) as browser:
        for broken in (private, hangs, newer):
            page = await browser.open("ann@acme", "tea", before=broken, answers=True)
            await page.run("notes.send('say', 'one')")
            await page.until("sent.length === 1 && client.unsent === 0 && seen.at(-1) === 'tea'")
            assert await page.run("[client.outbox, errors]") == [[], []]


async def test_messages_are_still_sent_when_the_disk_is_full(tmp_path: Path) -> None:
    async with site(tmp_path) as browser:
        origin = await browser.tab.run("location.origin")
        await browser.tab.call("Storage.overrideQuotaForOrigin", origin=origin, quotaSize=1)
        page = await browser.open("ann@acme", "tea")
        await page.run("notes.send('say', 'one')")
        await page.until("sent.length === 1 && seen.at(-1) === 'tea' && client.kept.isFull")
        assert await page.run(ASKS)
