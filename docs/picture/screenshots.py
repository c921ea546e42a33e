"""Takes dashboard.png and dev.png, the screenshots in the manual, with a headless Chromium. Run by `make screenshots`.

The dashboard shows a temporary three-node cluster under light traffic. Filling its charts takes five minutes.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import json
import math
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from chaos.live.processes import LiveCluster
from cluster.tools.local.examples import example
from cluster.tools.local.local_cluster import environment_of_children
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing

HERE: Final = Path(__file__).parent
MARGIN: Final = 12
USERS: Final = ("ann@acme", "ben@acme", "eve@acme")
ROOMS: Final = ("lobby", "support", "design")
COUNTERS: Final = ("page-views", "sign-ups", "downloads")
TICK_S: Final = 0.25


@asynccontextmanager
async def serving(folder: Path, *arguments: str) -> AsyncIterator[str]:
    """Run a `moot` command that serves a page, and yield the page's URL."""
    command = [sys.executable, "-m", "cluster", *arguments, "--port", "0", "--json"]
    environment = environment_of_children()
    process = await asyncio.create_subprocess_exec(*command, cwd=folder, env=environment, stdout=asyncio.subprocess.PIPE)
    assert process.stdout is not None
    try:
        yield json.loads(await process.stdout.readline())["url"]
    finally:
        process.terminate()
        await process.communicate()


async def capture(tab: Tab, name: str, width: int, last: str, *, scale: int = 1) -> None:
    """Save a page as a PNG file, from its top to the element that the selector `last` names."""
    await tab.call("Emulation.setDeviceMetricsOverride", width=width, height=2 * width, deviceScaleFactor=1, mobile=False)
    await tab.run("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
    bottom = await tab.run(f"document.querySelector({json.dumps(last)}).getBoundingClientRect().bottom")
    clip = {"x": 0, "y": 0, "width": width, "height": round(bottom) + MARGIN, "scale": scale}
    shot = await tab.call("Page.captureScreenshot", format="png", clip=clip)
    (HERE / name).write_bytes(base64.b64decode(shot["data"]))


async def dev(folder: Path) -> None:
    """Capture a sealed-bid auction, in which each viewer sees only their own bid."""
    async with (
        serving(folder, "dev", str(example("auction"))) as url,
        browsing(f"{url.partition('?')[0]}?as={'&as='.join(USERS)}&key=bicycle", folder) as tab,
    ):
        await tab.press(0, "Create the document", title="Road bicycle, 56 cm", minutes="60")
        for viewer, cents in ((1, "18000"), (2, "21500"), (1, "24000")):
            await tab.press(viewer, "bid", cents=cents)
            await tab.until(f"viewer({viewer}).innerText.includes('{cents}')")
        await tab.until("log.rows.length === 4")
        await capture(tab, "dev.png", 1480, ".history")


async def traffic(live: LiveCluster, number: int, seconds: float) -> None:
    """Send one user's messages through one node to a chat room and a counter, at a rate that rises and falls."""
    room, counter = ROOMS[number], COUNTERS[number]
    async with live.client(live.nodes[number], principal=USERS[number]) as client:
        await client.create("chat", room, {"title": room.capitalize()})
        await client.create("counter", counter)
        start = time.monotonic()
        while (elapsed := time.monotonic() - start) < seconds:
            count = round(6 + 3 * math.sin(elapsed / (15 + 10 * number)))
            sends = [client.send("chat", room, "say", {"text": "Hello"}) for _ in range(count)]
            await asyncio.gather(*sends, client.send("counter", counter, "add"), asyncio.sleep(TICK_S))


async def dashboard(folder: Path, seconds: float) -> None:
    """Capture the cluster view of the dashboard after this many seconds of traffic."""
    async with LiveCluster(folder / "cluster") as live:
        for space in ("chat", "counter"):
            await live.deploy(space, example(space))
        async with (
            serving(folder, "dashboard", "--data", "cluster") as url,
            browsing(url, folder, "document.querySelector('.chart')") as tab,
        ):
            await asyncio.gather(*(traffic(live, number, seconds) for number in range(len(USERS))))
            await capture(tab, "dashboard.png", 1280, "section:has(#nodes)")


def main() -> None:
    """Write both screenshots."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=300, help="duration of the traffic that the dashboard shows")
    seconds = parser.parse_args().seconds
    if CHROMIUM is None:
        raise SystemExit("Chromium is not installed")
    with tempfile.TemporaryDirectory() as first, tempfile.TemporaryDirectory() as second:
        asyncio.run(dev(Path(first)))
        asyncio.run(dashboard(Path(second), seconds))


if __name__ == "__main__":
    main()
