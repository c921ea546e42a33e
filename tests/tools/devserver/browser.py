"""Helpers that open a page in headless Chromium and control it through the DevTools protocol."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import shutil
import signal
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

from websockets.asyncio.client import ClientConnection, connect

_PROGRAMS = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
"""The first is Chromium without a user interface, which starts with a fraction of the CPU time."""
CHROMIUM = next(filter(None, map(shutil.which, _PROGRAMS)), None)
TIMEOUT_S = 60.0
TWO_VIEWERS = "document.querySelectorAll('.viewer').length > 1"
_FRUGAL = (
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,InitialWebUI,SpareRendererForSitePerProcess",
    "--disable-software-rasterizer",
    "--disable-extensions",
    "--disable-component-update",
)
"""Pages of the browser's own window, a process in reserve and the like take longer than many tests."""
_LISTENING = re.compile(rb"DevTools listening on ws://127\.0\.0\.1:(\d+)/")
_HELPERS = """
window.viewer = (number) => document.querySelectorAll(".viewer")[number];
window.formOf = (number, label) => viewer(number).querySelector(`form[aria-label="${label}"]`);
window.type = (number, label, values) => {
  for (const [name, value] of Object.entries(values)) {
    const input = formOf(number, label).querySelector(`[name="${name}"]`);
    input.value = value;
    input.dispatchEvent(new Event("change", { bubbles: true }));
  }
};
window.press = (number, label, values) => { type(number, label, values); formOf(number, label).requestSubmit(); };
"""
_CLOCK = """{
  const [later, never, now] = [setTimeout, clearTimeout, performance.now.bind(performance)];
  const waiting = new Map();
  let ahead = 0, last = 0;
  performance.now = () => now() + ahead;
  window.setTimeout = (run, wait = 0) => {
    if (wait < %d) return later(run, wait);
    waiting.set(--last, { run, due: performance.now() + wait });
    return last;
  };
  window.clearTimeout = (id) => waiting.delete(id) || never(id);
  window.pass = (wait) => {
    ahead += wait;
    for (const [id, { run, due }] of waiting) if (due <= performance.now()) waiting.delete(id) && run();
  };
}"""


class Refused(Exception):
    """An error raised when the browser rejects a DevTools command."""


class Tab:
    """One browser tab.

    port: the browser's DevTools port.
    complaints: the uncaught errors of the page's scripts.
    """

    def __init__(self, port: int, socket: ClientConnection) -> None:
        self._port = port
        self._socket = socket
        self._others: list[Tab] = []
        self._calls = 0
        self.complaints: list[str] = []

    async def another(self, url: str) -> Tab:
        """Open a second page in the same browser."""
        made = await _controlled(self._port, await _asked(self._port, "PUT", f"/json/new?{quote(url, safe='')}"))
        self._others.append(made)
        return made

    async def close(self) -> None:
        """Let go of this page, and of others that it has opened."""
        for tab in self._others:
            await tab.close()
        await self._socket.close()

    async def call(self, method: str, **parameters: Any) -> Any:
        """A DevTools command, to its result."""
        self._calls += 1
        number = self._calls
        await self._socket.send(json.dumps({"id": number, "method": method, "params": parameters}))
        while True:
            message = json.loads(await asyncio.wait_for(self._socket.recv(), TIMEOUT_S))
            if message.get("method") == "Runtime.exceptionThrown":
                self.complaints.append(str(message["params"]["exceptionDetails"].get("exception", {}).get("description")))
            if message.get("id") == number:
                if "error" in message:
                    raise Refused(method, message)
                return message["result"]

    async def run(self, script: str) -> Any:
        """The value of an expression in the page."""
        result = await self.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in result, (script, result["exceptionDetails"])
        return result["result"].get("value")

    async def until(self, script: str) -> Any:
        """The value of an expression once it is true. While it fails, the page does not have yet what it reads."""
        value = f"let value = null; try {{ value = ({script}); }} catch {{}}"
        look = f"const look = () => {{ {value} value ? done(value) : setTimeout(look, 20); }}; look();"
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                try:
                    return await self.run(f"new Promise((done) => {{ {look} }})")
                except Refused:  # the page is on its way to another address
                    await asyncio.sleep(0.05)

    async def hold_time(self, from_ms: int = 1000) -> None:
        """In the next pages of this tab, whatever waits for so long goes on only when the test calls `pass(ms)` there. So a
        page takes no process for dead that only stands still.
        """
        await self.call("Page.addScriptToEvaluateOnNewDocument", source=_CLOCK % from_ms)

    async def press(self, viewer: int, label: str, **values: str) -> None:
        """Type into the form of this name, and submit it, as the principal on the left (0) or on the right (1)."""
        await self.until(f"formOf({viewer}, {json.dumps(label)}).ariaBusy === null")
        await self.run(f"press({viewer}, {json.dumps(label)}, {json.dumps(values)})")

    async def choose(self, selector: str, path: Path) -> None:
        """Choose a file for an input."""
        document = await self.call("DOM.getDocument", depth=0)
        found = await self.call("DOM.querySelector", nodeId=document["root"]["nodeId"], selector=selector)
        await self.call("DOM.setFileInputFiles", nodeId=found["nodeId"], files=[str(path)])


@asynccontextmanager
async def browsing(
    url: str, folder: Path, ready: str = TWO_VIEWERS, *, trusted_key: str = "", flags: Sequence[str] = ()
) -> AsyncIterator[Tab]:
    """Start a browser that shows a page. folder: the folder for its profile. ready: true when the page can be used.

    trusted_key: the hash of a server's public key in base64. Its certificate counts, whoever has signed it.
    flags: additional command-line arguments.
    """
    assert CHROMIUM is not None
    options = ["--headless=new", "--no-sandbox", "--disable-gpu", "--no-first-run", "--disable-dev-shm-usage"]
    if trusted_key:
        options.append(f"--ignore-certificate-errors-spki-list={trusted_key}")
    process = await asyncio.create_subprocess_exec(
        CHROMIUM,
        *options,
        *_FRUGAL,
        *flags,
        "--remote-debugging-port=0",
        f"--user-data-dir={folder / 'profile'}",
        "about:blank",
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.PIPE,
        start_new_session=True,
    )
    tab: Tab | None = None
    try:
        port = await asyncio.wait_for(_port(process), TIMEOUT_S)
        tab = await _controlled(port, await _page_of(port))
        await tab.call("Page.addScriptToEvaluateOnNewDocument", source=_HELPERS)
        await tab.call("Page.navigate", url=url)
        await tab.until(f"document.readyState === 'complete' && {ready}")
        yield tab
    finally:
        if tab is not None:
            await tab.close()
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.communicate()  # reads stderr to its end: `wait` may return while a child still holds the pipe


async def _port(process: asyncio.subprocess.Process) -> int:
    assert process.stderr is not None
    while line := await process.stderr.readline():
        if found := _LISTENING.search(line):
            return int(found[1])
    raise AssertionError("the browser ended before it listened")


async def _page_of(port: int) -> Any:
    """The first page."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            pages = [target for target in await _asked(port, "GET", "/json/list") if target["type"] == "page"]
            if pages:
                return pages[0]
            await asyncio.sleep(0.05)


async def _asked(port: int, method: str, path: str) -> Any:
    """What the browser answers to an HTTP request. Addresses in it have the host and port that were asked."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(f"{method} {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n\r\n".encode())
    head = await reader.readuntil(b"\r\n\r\n")
    length = re.search(rb"content-length:\s*(\d+)", head, re.IGNORECASE)
    assert length is not None, head
    answer = json.loads(await reader.readexactly(int(length[1])))
    writer.close()
    return answer


async def _controlled(port: int, page: Any) -> Tab:
    """A page that the browser lists. It counts as seen, however many there are."""
    address = page["webSocketDebuggerUrl"]
    assert address.startswith(f"ws://127.0.0.1:{port}/"), address
    tab = Tab(port, await connect(address, max_size=None, compression=None, proxy=None, ping_interval=None))
    for domain in ("Page", "Runtime", "DOM"):
        await tab.call(f"{domain}.enable")
    await tab.call("Emulation.setFocusEmulationEnabled", enabled=True)
    return tab
