"""Tests that a pending text edit never runs against another history, and that its editor keeps the user's text."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from cluster.client import connect
from cluster.errors import PositionRewound
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.tools.devserver.development_node import DevelopmentNode
from tests.router.javascript import script_output
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.live_pages import PAGE, serving_sheets

SHEET = DocumentId("sheet", "a")
REWOUND = "POSITION_REWOUND"


class Sheet:
    """A document that reads "hot green tea", until a thaw discards the first word."""

    def __init__(self, node: DevelopmentNode, address: str) -> None:
        self._node, self.address = node, address
        node.ask(Operation(0, Kind.CREATE, *SHEET, "eve@acme", "", b"{}"))
        self._prepend("green tea")
        self._record = node.simulated.document(SHEET).record()
        self._prepend("hot ")

    def _prepend(self, text: str) -> None:
        edit = {"patches": [{"at": 0, "delete": 0, "insert": text}], "base": self._node.simulated.document(SHEET).index}
        assert self._node.ask(Operation(0, Kind.SEND, *SHEET, "eve@acme", "edit", json.dumps(edit).encode())).failure is None

    def thaw(self) -> None:
        live = self._node.simulated.document(SHEET)
        live.frozen = True
        order = {"node": "n1", "reason": "n1 is right", "epoch": live.epoch + 1, "record": self._record}
        self._node.simulated.operator(Kind.THAW, SHEET, "root@acme", order)


@pytest.fixture
async def sheet(tmp_path: Path) -> AsyncIterator[Sheet]:
    async with serving_sheets(tmp_path) as (node, address):
        yield Sheet(node, address)


async def test_a_python_editor_keeps_the_refused_text(sheet: Sheet) -> None:
    async with connect(sheet.address, principal="bob@acme") as client:
        document = client.document(*SHEET)
        editor = await document.edit_text("body").__aenter__()
        editor.splice(0, 3, "iced")
        await asyncio.sleep(0)  # the editor submits the edit
        sheet.thaw()
        with pytest.raises(PositionRewound):
            await editor.settled()
        async with document.edit_text("body") as again:
            again.insert(len(again.text), "!")  # follows the first edit in the session
        assert (await document.read()).value["body"] == "green tea!"
        with pytest.raises(PositionRewound):
            await editor.__aexit__(None, None, None)
        assert editor.draft == "iced green tea"


@pytest.mark.slow
@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; this test is about a page in a browser")
async def test_a_page_keeps_the_refused_text(sheet: Sheet, tmp_path: Path) -> None:
    async with browsing(f"http://{sheet.address}/-/moot.d.ts", tmp_path, "location.protocol === 'http:'") as page:
        await page.hold_time()
        await page.run(PAGE)
        await page.run("window.area = document.createElement('textarea'); void (window.text = sheet.text('body'))")
        await page.run("import('/-/moot.js').then(({ bindText }) => void bindText(area, text))")
        await page.until("area.value === 'hot green tea'")
        await page.run("cut(); text.splice(0, 3, 'iced')")
        sheet.thaw()
        ends = await page.run("mend(); ends(text.settled())")
        await page.until("sheet.position.epoch === 2")
        assert await page.run("[sheet.view.body, area.value, area.readOnly]") == ["green tea", "iced green tea", True]
        assert ends == [f"{REWOUND} no"]

        await page.run("cut(); sheet.text('body').splice(0, 5, 'black'); client.flush(); client.kept.writing")
        await page.run("window.isOld = true; location.reload()")
        await page.until("!window.isOld && document.readyState === 'complete'")
        await page.run(PAGE)
        await page.until("client.outbox.length === 1")
        sheet.thaw()
        assert await page.run("client.outbox[0].parameters.patches[0].insert") == "black"
        assert await page.run("mend(); ends(client.outbox[0].answer)") == [f"{REWOUND} no"], "the pin outlasts a reload"


@pytest.mark.slow
def test_a_page_enters_a_new_epoch_only_if_all_input_is_acknowledged() -> None:
    outcomes = {
        "reset": ["new", None],
        "type reset acknowledge": ["new", None],
        "type acknowledge reset": ["new", None],
        "type reset acknowledge type acknowledge echo": ["!new", None],
        "type reset refuse": ["!old", REWOUND],
        "type refuse reset": ["!old", REWOUND],
        "type reset stale": ["!old", REWOUND],
        "type reset type acknowledge reset": ["!!old", REWOUND],
        "hold reset type release": ["!old", REWOUND],
    }
    assert script_output("new_epoch.mjs", *outcomes) == outcomes
