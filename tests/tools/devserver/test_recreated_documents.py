"""Tests that the queued writes of pages and text editors never reach a later document with the same key."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from cluster.client import connect
from cluster.errors import DocumentDeleted, PositionRewound
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.live_pages import PAGE, serving_sheets

BLANK = {"body": "", "likes": 0}
GONE = "DOCUMENT_DELETED no"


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
