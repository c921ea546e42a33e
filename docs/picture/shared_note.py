"""Takes notes.png, the README's picture: two browsers that share a note of the notes template. Needs Chromium and npm."""

from __future__ import annotations

import asyncio
import tempfile
from pathlib import Path
from typing import Final

from docs.picture.screenshots import capture
from tests.cli.project.npm import npm_in, vite_in
from tests.cli.terminal import called
from tests.editors.notes_page import CARET, EDITOR, STATUS, new_note, shared_link, type_title
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing

WINDOW_WIDTH: Final = 480
WINDOW_HEIGHT: Final = 270
TITLE: Final = "Launch plan"
NOTE: Final = "<p>We ship on <b>Thursday</b>.</p><ul><li>Write the changelog</li><li>Rehearse a failover</li></ul>"
FRAMES: Final = """
<style>
  body { display: flex; align-items: start; gap: 16px; margin: 12px; font: 13px system-ui; }
  figure { margin: 0; border: 1px solid #c9ccd1; border-radius: 8px; overflow: hidden; }
  figcaption { padding: 7px; background: #e9ebee; color: #444; text-align: center; }
  img { display: block; }
</style>
"""
FRAMES_WIDTH: Final = 2 * (WINDOW_WIDTH + 2 + 12) + 16


async def type_after(tab: Tab, item: int, text: str) -> None:
    """Type at the end of an item of the note's list."""
    await tab.until(f"{EDITOR}.commands.focus({EDITOR}.view.posAtDOM(document.querySelectorAll('.tiptap li p')[{item}], 1))")
    await tab.until(f"{EDITOR}.isFocused")
    await tab.call("Input.insertText", text=text)


async def window(tab: Tab, user: str) -> str:
    """Return a screenshot of the editor, as an HTML figure that names its user."""
    await tab.call("Emulation.setScrollbarsHidden", hidden=True)
    await tab.call("Emulation.setDeviceMetricsOverride", width=WINDOW_WIDTH, height=2000, deviceScaleFactor=1, mobile=False)
    top = await tab.run("document.querySelector('[aria-label=Title]').getBoundingClientRect().top + scrollY")
    clip = {"x": 0, "y": round(top) - 16, "width": WINDOW_WIDTH, "height": WINDOW_HEIGHT, "scale": 2}
    shot = await tab.call("Page.captureScreenshot", format="png", clip=clip)
    image = f'<img width="{WINDOW_WIDTH}" src="data:image/png;base64,{shot["data"]}">'
    return f"<figure><figcaption>{user}'s browser</figcaption>{image}</figure>"


async def share(url: str, folder: Path) -> None:
    """Have two guests type into one note, and capture their editors side by side."""
    async with browsing(url, folder / "owner", ready="true") as owner:
        await new_note(owner, NOTE)
        await type_title(owner, TITLE)
        link = await shared_link(owner, "Share to edit")
        async with browsing(link, folder / "guest", ready=f"{EDITOR}.isEditable") as guest:
            await type_after(owner, 0, " today")
            await guest.until(f"{EDITOR}.getText().includes('today')")
            await type_after(guest, 1, " in staging")
            await owner.until(f"{EDITOR}.getText().includes('staging')")
            await guest.until(f"{STATUS} === 'Saved'")
            windows = [await window(tab, await other.until(CARET)) for tab, other in ((owner, guest), (guest, owner))]
        page = folder / "windows.html"
        page.write_text(FRAMES + "".join(windows))
        await owner.call("Page.navigate", url=page.as_uri())
        await owner.until("document.querySelector('figure') && document.readyState === 'complete'")
        await owner.call("Emulation.setDefaultBackgroundColorOverride", color={"r": 0, "g": 0, "b": 0, "a": 0})
        await capture(owner, "notes.png", FRAMES_WIDTH, "figure", scale=2)


def main() -> None:
    """Write the picture."""
    if CHROMIUM is None:
        raise SystemExit("Chromium is not installed")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        created = called("new", "jot", "--template", "notes", cwd=folder)
        assert created.code == 0, created.err
        npm_in(folder / "jot")("install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline")
        with vite_in(folder / "jot", OPENAI_MODEL="") as url:
            asyncio.run(share(url, folder))


if __name__ == "__main__":
    main()
