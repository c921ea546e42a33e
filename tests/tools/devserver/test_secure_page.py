"""Tests for pages that use a secure cluster over TLS, with tokens from an application that has its own logins."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.live_backend import DevelopmentBackend
from tests.listening import listening
from tests.router.secure import serving_securely, token_of
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.live_pages import NOTES
from tests.tools.devserver.login_pages import key_of

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; these tests are about a page in a browser"),
]

PAGE = """<!doctype html>
<title>Application</title>
<textarea></textarea>
<script type="module">
import { bindText, connect } from "%(cluster)s/-/moot.js";

const client = connect({
  url: "%(cluster)s",
  token: async () => (await fetch("/moot-token" + location.search)).text(),
});
const notes = client.document("dev/main");
const area = document.querySelector("textarea");
bindText(area, notes.text("body"));
Object.assign(window, { area, client, notes });
</script>
"""


class Application:
    """The server of the application. cluster: the address that its page uses. given: to whom it gave tokens."""

    cluster = ""

    def __init__(self) -> None:
        self.given: list[str] = []

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        target = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode()
        path, _, who = target.partition("?")
        body = PAGE % {"cluster": self.cluster}
        if path == "/moot-token":
            body = token_of(f"{who}@staff") if who in self.given else "too old"
            self.given.append(who)
        head = f"HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: {len(body)}\r\nconnection: close\r\n\r\n"
        writer.write((head + body).encode())


@asynccontextmanager
async def serving_application() -> AsyncIterator[tuple[Application, str]]:
    """An application, and its origin."""
    application = Application()
    async with listening(application.answer) as port:
        yield application, f"http://127.0.0.1:{port}"


async def test_pages_of_an_application_write_together_in_a_secure_cluster(tmp_path: Path) -> None:
    node = DevelopmentNode(NOTES, lambda: time.time_ns() // 1_000_000, seed=1)
    node.look_at_files()
    backend = DevelopmentBackend(node, lambda: None)
    async with (
        serving_application() as (application, origin),
        serving_securely(backend, clock_ms=lambda: time.time_ns() // 1_000_000, origins=[origin]) as caller,
    ):
        application.cluster = f"https://127.0.0.1:{caller.port}"
        ready = "window.area?.readOnly === false"
        async with browsing(f"{origin}/?ann", tmp_path, ready, trusted_key=await key_of(caller.port)) as ann:
            ben = await ann.another(f"{origin}/?ben")
            await ben.until(ready)
            assert application.given == ["ann", "ann", "ben", "ben"], "the first tokens were refused"
            assert [await tab.run("client.principal") for tab in (ann, ben)] == ["ann@staff", "ben@staff"]
            await ann.run("area.focus()")
            await ann.call("Input.insertText", text="tea 😀")
            await ben.until("area.value === 'tea 😀'")
            await ben.run("notes.present({ at: 3 })")
            await ann.until("Object.values(notes.view.cursors)[0]?.at === 3")
            await ben.run("notes.send('star', { by: 2 })")
            await ann.until("notes.view.stars === 2")
            assert ann.complaints + ben.complaints == []
