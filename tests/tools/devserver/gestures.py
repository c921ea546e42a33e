"""What a user does to a page, as real input events: the browser hit-tests them and counts their clicks."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from tests.tools.devserver.browser import Tab

PHONE = (390, 664)
DESKTOP = (1280, 800)
FITS_THE_SCREEN = "document.documentElement.scrollWidth <= innerWidth"
ASKS_BEFORE_CLOSING = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"


def query(selector: str) -> str:
    """An expression for the first element that matches."""
    return f"document.querySelector({json.dumps(selector)})"


def button(label: str) -> str:
    """An expression for the first enabled button whose text contains the label."""
    return f"[...document.querySelectorAll('button:enabled')].find((each) => each.textContent.includes({json.dumps(label)}))"


def shows(text: str) -> str:
    """An expression for whether the page displays the text."""
    return f"document.body.innerText.includes({json.dumps(text)})"


async def resize(tab: Tab, size: tuple[int, int]) -> None:
    width, height = size
    await tab.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)


async def point_at(tab: Tab, element: str) -> tuple[float, float]:
    """Wait for an element, scroll to it, and return its center."""
    center = "(({ x, y, width, height }) => [x + width / 2, y + height / 2])"
    x, y = await tab.until(f"({element}.scrollIntoView({{ block: 'nearest' }}), {center}({element}.getBoundingClientRect()))")
    return x, y


async def mouse(tab: Tab, point: tuple[float, float], *events: str, count: int = 1) -> None:
    """Send mouse events, by default those of a click. count: 2 for the second click of a double click."""
    x, y = point
    for event in events or ("mousePressed", "mouseReleased"):
        await tab.call("Input.dispatchMouseEvent", type=event, x=x, y=y, button="left", clickCount=count)


async def tap(tab: Tab, element: str, count: int = 1) -> None:
    await mouse(tab, await point_at(tab, element), count=count)


async def click(tab: Tab, label: str) -> None:
    """Wait for an enabled button, and activate it as the keyboard does, wherever it is."""
    await tab.until(f"({button(label)}.click(), true)")


async def enter_text(tab: Tab, selector: str, text: str) -> None:
    """Paste text over the content of an input, and press Enter."""
    await tab.until(f"({query(selector)}.focus(), {query(selector)}.select(), true)")
    await tab.call("Input.insertText", text=text)
    await tab.call("Input.dispatchKeyEvent", type="keyDown", key="Enter", windowsVirtualKeyCode=13, text="\r")


async def reload(tab: Tab) -> None:
    """Reload the page, and wait until the old one is gone."""
    await tab.run("window.isOld = true")
    await tab.call("Page.reload")
    await tab.until("!window.isOld && document.readyState === 'complete'")


async def is_on_screen(tab: Tab, element: str) -> bool:
    """Whether all of an element is inside the window."""
    inside = "({ top, left, bottom, right }) => top >= 0 && left >= 0 && bottom <= innerHeight && right <= innerWidth"
    return bool(await tab.run(f"({inside})({element}.getBoundingClientRect())"))


async def scrolls_sideways(tab: Tab) -> bool:
    return not await tab.run(FITS_THE_SCREEN)


async def set_offline(tab: Tab, is_offline: bool) -> None:
    """Cut or restore the network of one tab. The emulation spares open WebSockets, so they close at their next use."""
    await tab.run("""{
      const send = (window.realSend ??= WebSocket.prototype.send);
      WebSocket.prototype.send = function (data) { navigator.onLine ? send.call(this, data) : this.close(4001); };
    }""")
    unlimited = {"latency": 0, "downloadThroughput": -1, "uploadThroughput": -1}
    await tab.call("Network.enable")
    await tab.call("Network.emulateNetworkConditions", offline=is_offline, **unlimited)
    await tab.until("!navigator.onLine" if is_offline else "navigator.onLine")


@asynccontextmanager
async def offline(tab: Tab) -> AsyncIterator[None]:
    await set_offline(tab, True)
    try:
        yield
    finally:
        await set_offline(tab, False)
