"""Tests the notes template's assistant in Chromium, against a development node and a mock model on loopback."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.cli.project.npm import vite_in
from tests.documents.typescript.project import needs_node
from tests.editors.mock_model import ModelCall, model_variables
from tests.editors.notes_page import (
    EDITOR,
    IS_REPLYING,
    QUESTION,
    STATUS,
    ask,
    new_note,
    notes_project,
    reload,
    shared_link,
    type_question,
)
from tests.tools.devserver.browser import CHROMIUM, TIMEOUT_S, Tab, browsing
from tests.tools.devserver.gestures import ASKS_BEFORE_CLOSING, FITS_THE_SCREEN, PHONE, click, resize

pytestmark = [pytest.mark.extended, needs_node, pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")]

MESSAGES = """[...document.querySelectorAll('[role=log] li')].map((item) =>
  [...item.childNodes].filter((node) => node.nodeName !== 'SMALL').map((node) => node.textContent).join('\\n'))"""
"""The text of each message, without its author. A mark follows on its own line."""
PROBLEM = "document.querySelector('aside [role=alert]').textContent"
SILENT = "The model stopped responding."
CLOCK = """
from cluster.ai import model_output

model_output._now = lambda: asyncio.get_running_loop().time() + os.path.getsize({path!r})
"""
"""Advances the clock that measures a model's silence by a second for each byte in a file."""


class Model:
    """A model whose calls the test answers, and the workers' clock."""

    def __init__(self, project: Path) -> None:
        self._waiting: asyncio.Queue[ModelCall] = asyncio.Queue()
        self.calls: list[ModelCall] = []
        self._clock = project.with_name("skipped")
        self._clock.touch()
        workers = project / project.name / "workers.py"
        workers.write_text(workers.read_text() + CLOCK.format(path=str(self._clock)))

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.calls.append(await ModelCall.accept(reader, writer))
        self._waiting.put_nowait(self.calls[-1])

    async def next_call(self) -> ModelCall:
        return await asyncio.wait_for(self._waiting.get(), TIMEOUT_S)

    async def begin(self, text: str) -> ModelCall:
        call = await self.next_call()
        call.begin()
        call.say(text)
        return call

    def skip_a_minute(self) -> None:
        self._clock.write_text(self._clock.read_text() + "." * 60)


@asynccontextmanager
async def running(project: Path) -> AsyncIterator[tuple[str, Model]]:
    model = Model(project)
    async with await asyncio.start_server(model.serve, "127.0.0.1", 0) as server:
        try:
            with vite_in(project, **model_variables(server)) as url:
                yield url, model
        finally:
            for call in model.calls:
                call.writer.close()


async def show(tabs: list[Tab], *messages: str, is_replying: bool = False) -> None:
    """Wait until each tab's conversation ends with these messages."""
    for tab in tabs:
        ending = f"JSON.stringify({MESSAGES}.slice(-{len(messages)})) === JSON.stringify({json.dumps(messages)})"
        await tab.until(f"{ending} && ({IS_REPLYING}) === {json.dumps(is_replying)}")


@pytest.mark.timeout(600)
async def test_an_unfinished_reply_is_marked_and_no_question_is_lost_or_doubled(tmp_path: Path) -> None:
    async with running(notes_project(tmp_path)) as (url, model), browsing(url, tmp_path / "ann", ready="true") as ann:
        await new_note(ann, "<p>Bring tea</p>")
        link = await shared_link(ann, "Share to edit")
        async with browsing(link, tmp_path / "ben", ready=f"{EDITOR}.isEditable") as ben:
            await fail_stall_and_end_early(model, ann, ben)
            await stop_and_reload(model, ann, ben)
            await ask_at_once(model, ann, ben)
            await ask_at_length_on_a_phone(model, ann)
            assert ann.complaints + ben.complaints == []


async def fail_stall_and_end_early(model: Model, ann: Tab, ben: Tab) -> None:
    tabs = [ann, ben]
    await ask(ann, "Why?")
    call = await model.next_call()
    call.begin("400 Bad Request")
    call.writer.close()
    await show(tabs, "Why?", "An error occurred.")

    await click(ben, "Retry")
    await model.next_call()
    model.skip_a_minute()
    await show(tabs, "Why?", SILENT)

    await click(ann, "Retry")
    await model.begin("Because")
    await show(tabs, "Why?", "Because", is_replying=True)
    model.skip_a_minute()
    await show(tabs, "Why?", f"Because\n{SILENT}")

    await click(ann, "Retry")
    (await model.begin("Since")).writer.close()
    await show(tabs, "Why?", "Since\nThe model's reply ended early.")

    await click(ann, "Retry")
    (await model.begin("")).finish()
    await show(tabs, "Why?", "The reply is empty.")

    await click(ann, "Retry")
    (await model.begin("As")).finish("length")
    await show(tabs, "Why?", "As\nThe reply reached the model's length limit.")
    assert [call.request["messages"][1:] for call in model.calls] == [[{"role": "user", "content": "Why?"}]] * 6


async def stop_and_reload(model: Model, ann: Tab, ben: Tab) -> None:
    tabs = [ann, ben]
    await ask(ann, "Who?")
    await model.next_call()
    await click(ben, "Stop")
    await show(tabs, "Who?", "Stopped.")
    await ask(ben, "When?")
    await model.begin("At")
    await show(tabs, "When?", "At", is_replying=True)
    await click(ann, "Stop")
    await show(tabs, "When?", "At\nStopped.")

    before = await ann.run(MESSAGES)
    await reload(ann)
    await show([ann], *before)
    assert len(before) == 6

    await click(ann, "Retry")
    (await model.begin("At noon.")).finish()
    await show(tabs, "When?", "At noon.")
    assert not await ann.run("document.querySelector('aside').textContent.includes('Retry')")


async def ask_at_once(model: Model, ann: Tab, ben: Tab) -> None:
    """Ben's question is on its way while the document accepts Ann's."""
    tabs = [ann, ben]
    await ben.run("""{
      const { send } = WebSocket.prototype, held = [];
      WebSocket.prototype.send = function (frame) { held.push([this, frame]); };
      window.release = () => { WebSocket.prototype.send = send; for (const [socket, frame] of held) socket.send(frame); };
    }""")
    await ask(ben, "Where?")
    await ben.until("document.querySelector('aside .primary').textContent === 'Sending…'")
    await type_question(ann, "How?")
    await ann.run(f"{QUESTION}.form.requestSubmit(); {QUESTION}.form.requestSubmit()")  # a double click
    call = await model.begin("By")
    await ben.run("release()")
    await ben.until(f"{PROBLEM} === 'The assistant is still replying.'")
    await show(tabs, "At noon.", "How?", "By", is_replying=True)
    assert [await tab.run(f"[{QUESTION}.value, {ASKS_BEFORE_CLOSING}]") for tab in tabs] == [["", False], ["Where?", True]]

    call.finish()
    await show(tabs, "At noon.", "How?", "By")
    assert [await tab.run(PROBLEM) for tab in tabs] == ["", ""]
    await click(ben, "Ask")
    (await model.begin("Here.")).finish()
    await show(tabs, "How?", "By", "Where?", "Here.")
    await ben.until(f"{QUESTION}.value === '' && {STATUS} === 'Saved'")


async def ask_at_length_on_a_phone(model: Model, tab: Tab) -> None:
    await resize(tab, PHONE)
    await tab.until(f"(scrollTo(0, 1e9), {is_reachable('aside .primary')})")
    await ask(tab, "word " * 110_000)
    await tab.until(f"{PROBLEM}.includes('too long') && {QUESTION}.value.length === 550_000")
    await tab.until(is_reachable("aside [role=alert]", "aside .primary"))

    question = f"<b>{'W' * 200}</b>\nand a second line"
    await ask(tab, question)
    await model.begin("x" * 5000)
    await show([tab], question, "x" * 5000, is_replying=True)
    await tab.until(is_reachable("aside > button", "aside .primary"))
    await click(tab, "Stop")
    await tab.until(is_reachable("li:last-child em", "aside > button", "aside .primary"))


def is_reachable(*selectors: str) -> str:
    """Return an expression that says whether these elements are in view, and the page fits the screen."""
    center = "const { x, y, width, height } = element.getBoundingClientRect();"
    is_shown = f"(element) => {{ {center} return document.elementFromPoint(x + width / 2, y + height / 2) === element; }}"
    elements = f"{json.dumps(selectors)}.map((selector) => document.querySelector(selector))"
    return f"{FITS_THE_SCREEN} && {elements}.every({is_shown})"
