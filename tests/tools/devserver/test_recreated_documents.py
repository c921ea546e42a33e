"""Tests that the queued writes of pages and text editors never reach a later document with the same key."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from cluster.client import connect
from cluster.errors import DocumentDeleted, PositionRewound
from cluster.router import Gateway
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.live_backend import DevelopmentBackend
from tests.tools.devserver.browser import CHROMIUM, browsing

SOURCE = """
from moot import Command, Document, Record, Tally, Text, anyone, field, on

class Splice(Record):
    at: int
    delete: int
    insert: str

class Sheet(Document):
    gate = anyone
    body: Text = field.public("")
    likes: Tally = field.public(add=anyone)

    @on.message
    def edit(self, ctx: Command, patches: list[Splice], base: int) -> None:
        self.body.edit([(each.at, each.delete, each.insert) for each in patches], base=base)

    @on.message
    def sign(self, ctx: Command) -> None:
        self.body = "signed"

    @on.delete
    def remove(self, ctx: Command) -> bool:
        return True
"""
PAGE = """(async () => {
  window.WebSocket = class extends WebSocket {
    constructor(...given) {
      if (sessionStorage.isCut) throw new Error("no network");
      super(...given);
    }
  };
  window.client = (await import("/-/moot.js")).connect({ principal: "ann@acme", offline: true });
  window.sheet = client.document("dev/a");
  window.cut = () => ((sessionStorage.isCut = "yes"), client.link && client.lost(client.link));
  window.mend = () => (delete sessionStorage.isCut, client.dial());
  const end = (write) => write.then(() => "ran", (error) => `${error.reason} ${error.applied}`);
  window.ends = (...writes) => Promise.all(writes.map(end));
})()"""
BLANK = {"body": "", "likes": 0}
GONE = "DOCUMENT_DELETED no"


@asynccontextmanager
async def serving_sheets(folder: Path) -> AsyncIterator[tuple[DevelopmentNode, str]]:
    """A node that runs `SOURCE`, and the address of its gateway."""
    source = folder / "sheet.py"
    source.write_text(SOURCE)
    node = DevelopmentNode(source, lambda: time.time_ns() // 1_000_000, seed=1)
    node.look_at_files()
    gateway = Gateway(DevelopmentBackend(node, lambda: None))
    try:
        yield node, f"127.0.0.1:{await gateway.start()}"
    finally:
        await gateway.stop(grace_ms=0)


@pytest.fixture
async def address(tmp_path: Path) -> AsyncIterator[str]:
    async with serving_sheets(tmp_path) as (_, address):
        yield address


async def test_a_python_editor_does_not_edit_the_next_document(address: str) -> None:
    async with connect(address, principal="bob@acme") as client:
        sheet = client.document("dev", "a")
        await sheet.create()
        editor = await sheet.edit_text("body").__aenter__()
        recreated = asyncio.gather(sheet.delete(), sheet.create())  # the edit follows them before any response arrives
        asyncio.get_running_loop().call_soon(editor.insert, 0, "old")
        await recreated
        with pytest.raises((DocumentDeleted, PositionRewound)):
            await editor.__aexit__(None, None, None)
        assert (await sheet.read()).value == BLANK


@pytest.mark.slow
@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; this test is about a page in a browser")
async def test_queued_writes_come_back_as_refused(address: str, tmp_path: Path) -> None:
    async with (
        connect(address, principal="bob@acme") as client,
        browsing(f"http://{address}/-/moot.d.ts", tmp_path, "location.protocol === 'http:'") as page,
    ):
        sheet = client.document("dev", "a")

        async def recreate() -> None:
            await sheet.delete()
            await sheet.create()

        async def load() -> None:
            await page.run("window.isOld = true; location.reload()")
            await page.until("!window.isOld && document.readyState === 'complete'")
            await page.run(PAGE)

        await page.hold_time()
        await load()
        await page.run("sheet.create()")
        await recreate()
        assert await page.run("ends(sheet.send('sign'))") == ["ran"], "a connected page without a watch addresses the key"

        await page.run("cut(); void (window.queued = ends(sheet.send('sign')))")
        await recreate()
        assert await page.run("mend(); queued") == [GONE]

        await page.run("void (window.text = sheet.text('body'))")
        await page.until("text.text === ''")
        writes = "text.settled(), sheet.send('sign'), sheet.add('likes'), sheet.answer('1', 1), sheet.delete()"
        await page.run(f"cut(); text.splice(0, 0, 'a'); text.splice(1, 0, 'b'); void (window.queued = ends({writes}))")
        await recreate()
        assert await page.run("mend(); queued") == [GONE] * 5
        assert (await sheet.read()).value == BLANK

        await page.until("sheet.position.epoch === 4")
        await page.run("cut(); sheet.send('sign'); client.kept.views.save().then(() => client.kept.writing)")
        await load()
        await page.run("void sheet.subscribe(() => {})")
        await page.until("sheet.view && client.outbox.length === 1")
        await page.run("void (window.queued = ends(client.outbox[0].answer, sheet.send('sign')))")
        await recreate()
        assert await page.run("mend(); queued") == [GONE] * 2, "one from before the reload, and one for the cached view"
        assert (await sheet.read()).value == BLANK

        await page.until("sheet.position.epoch === 5")
        await page.run("cut(); void (window.queued = ends(sheet.delete(), sheet.create(), sheet.send('sign')))")
        assert await page.run("mend(); queued") == ["ran"] * 3, "the page has replaced the document itself"
