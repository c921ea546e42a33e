"""Tests that other viewers do not notice a page's brief disconnection, but see a closed page leave immediately."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.router.auth.identity import Caller
from cluster.router.http.websocket_sessions import WebSocketConnection
from cluster.router.limits import Limits
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.live_pages import NOTES, address
from tests.tools.devserver.serving import serving

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; these tests are about a page in a browser"),
]

COUNT_MISSING = """
window.shown = window.missing = 0;
notes.subscribe((view) => (window.drawn = view.stars));
notes.subscribe((view) => Object.keys(view.cursors).includes(%r) ? window.shown++ : window.missing++);
"""


async def test_the_cursor_of_a_disconnected_page_stays_visible_until_the_user_leaves_the_page(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened: list[WebSocketConnection] = []
    begin = WebSocketConnection._open

    def note(connection: WebSocketConnection, *given: object) -> None:
        begin(connection, *given)  # type: ignore[arg-type]
        opened.append(connection)

    monkeypatch.setattr(WebSocketConnection, "_open", note)
    monkeypatch.setattr("cluster.tools.devserver.server.Limits", lambda: Limits(grace_ms=600_000))  # longer than the test waits
    ready = "window.area?.readOnly === false"
    async with serving(NOTES) as server, browsing(address(server, "ann"), tmp_path, ready=ready) as ann:
        ben = await ann.another(address(server, "ben"))
        await ben.until(ready)
        await ann.run("notes.present({ at: 3 })")
        name = await ann.run("notes.connection")
        await ben.until("Object.keys(notes.view.cursors).length === 1")
        await ben.run(COUNT_MISSING % name)
        for stars in (1, 2, 3):
            [each for each in opened if each.is_of(Caller("ann@local"))][-1]._transport.abort()
            await ben.run("notes.send('star', { by: 1 })")
            await ann.until(f"notes.view.stars === {stars}")
            await ben.until(f"drawn === {stars}")
        assert await ann.run("notes.connection") == name
        await ann.run("notes.present({ at: 4 })")
        await ben.until("Object.values(notes.view.cursors)[0].at === 4 && shown > 3")
        assert await ben.run("missing") == 0

        await ann.call("Page.navigate", url="about:blank")
        await ben.until("Object.keys(notes.view.cursors).length === 0")
        assert ann.complaints + ben.complaints == []
