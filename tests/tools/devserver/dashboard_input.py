"""Helpers that operate the dashboard with real mouse and keyboard events."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from tests.tools.devserver.browser import Tab
from tests.tools.devserver.gestures import mouse, query

ATTEMPTS = 5
OVERFLOW = "document.documentElement.scrollWidth - document.documentElement.clientWidth"


async def shows(tab: Tab, selector: str, wanted: str) -> str:
    """Wait until an element is visible and contains some text, and return all its text."""
    found = query(selector)
    return str(
        await tab.until(f"{found}.checkVisibility() && {found}.innerText.includes({json.dumps(wanted)}) && {found}.innerText")
    )


@asynccontextmanager
async def holding(tab: Tab, selector: str, count: int = 1) -> AsyncIterator[None]:
    """Hold the mouse button on an element while the block runs. `count` is 2 for the second click of a double click."""
    found = query(selector)
    for _ in range(ATTEMPTS):
        await tab.until(f"{found}.checkVisibility()")
        await tab.run(f"{found}.scrollIntoView({{block: 'center'}})")
        await tab.run(
            f"addEventListener('pointerdown', (event) => window.hit = {found}.contains(event.target), {{once: true}})"
        )
        box = await tab.run(f"{found}.getClientRects()[0].toJSON()")
        center = (box["x"] + box["width"] / 2, box["y"] + box["height"] / 2)
        await mouse(tab, center, "mousePressed", count=count)
        if await tab.run("hit"):
            break
        await mouse(tab, (0, 0), "mouseReleased", count=count)  # a new finding moved it
    else:
        raise AssertionError(f"something covers {selector}")
    yield
    await mouse(tab, center, "mouseReleased", count=count)


async def click(tab: Tab, selector: str, count: int = 1) -> None:
    """Click an element. See `holding`."""
    async with holding(tab, selector, count):
        pass


async def type_into(tab: Tab, selector: str, text: str) -> None:
    """Replace the text of an input."""
    await tab.until(f"{query(selector)}.checkVisibility()")
    await tab.run(f"{query(selector)}.focus(); {query(selector)}.select()")
    await tab.call("Input.insertText", text=text)
