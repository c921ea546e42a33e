"""Expressions that read the page of the notes template, and actions on it."""

from __future__ import annotations

from pathlib import Path

from tests.cli.project.npm import npm_in
from tests.cli.terminal import called
from tests.tools.devserver.browser import Tab
from tests.tools.devserver.gestures import click

EDITOR = "document.querySelector('.tiptap').editor"
LINES = f"{EDITOR}.getText({{ blockSeparator: '|' }})"
STATUS = "document.querySelector('[role=status]').textContent"
TITLE = "document.querySelector('[aria-label=Title]')"
QUESTION = "document.querySelector('[aria-label=Message]')"
REPLY = "document.querySelector('li.assistant').textContent"
CARET = "document.querySelector('.collaboration-carets__label').textContent"
COPIES = "indexedDB.databases().then((all) => all.map(({ name }) => name).filter((name) => name.startsWith('my_notes ')))"
LISTED = "document.querySelectorAll('nav > a').length"
FINDS_NOTHING = "document.querySelector('nav').textContent.includes('No notes found')"
IS_REPLYING = "document.querySelector('[role=log]').ariaBusy === 'true'"


def notes_project(folder: Path) -> Path:
    """Create a project from the template, and install its packages."""
    assert called("new", "my_notes", "--template", "notes", cwd=folder).code == 0
    npm_in(folder / "my_notes")("install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline")
    return folder / "my_notes"


async def shared_link(tab: Tab, label: str) -> str:
    await tab.run("navigator.clipboard.writeText = async (text) => { window.copied = text; }; window.copied = ''")
    await click(tab, label)
    return str(await tab.until("window.copied"))


async def new_note(tab: Tab, html: str) -> None:
    await click(tab, "New note")
    await tab.until(f"{EDITOR}.commands.setContent('{html}')")
    await tab.until(f"{STATUS} === 'Saved'")


async def type_question(tab: Tab, question: str) -> None:
    await tab.until(f"({QUESTION}.focus(), {QUESTION}.select(), true)")
    await tab.call("Input.insertText", text=question)


async def ask(tab: Tab, question: str) -> None:
    await type_question(tab, question)
    await click(tab, "Ask")


async def search(tab: Tab, text: str, *, finds: bool) -> None:
    """Search in a window that is wide enough to show the list beside the note."""
    await tab.call("Emulation.setDeviceMetricsOverride", width=1280, height=800, deviceScaleFactor=1, mobile=False)
    await tab.run("box = document.querySelector('[type=search]'); box.focus(); box.select()")
    await tab.call("Input.insertText", text=text)
    await tab.until("document.querySelector('nav > a') !== null" if finds else FINDS_NOTHING)


async def reload(tab: Tab) -> None:
    await tab.until(f"{STATUS} === 'Saved' && (window.isOld = true)")
    await tab.call("Page.reload")
    await tab.until(f"!window.isOld && {EDITOR}.isEditable")


async def type_title(tab: Tab, text: str) -> None:
    """Replace the title, and leave the cursor in it."""
    await tab.until(f"({TITLE}.focus(), {TITLE}.select(), true)")
    await tab.call("Input.insertText", text=text)
