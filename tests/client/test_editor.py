"""Tests that a text editor tracks its text anywhere in the view, in both programs and web pages."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import pytest

from cluster.client import Change, TextEditor, connect
from cluster.documents.state.patches.patch import apply_patch
from cluster.errors import Unavailable
from cluster.ids import Position
from tests.client.cluster_of_gateways import gateways
from tests.router.javascript import script_output

FIRST = {"cards": {"a": {"body": "x"}, "a/b": {"body": "tea"}}}
STEPS = [
    ([{"op": "splice", "path": "/cards/a~1b/body", "at": 3, "delete": 0, "insert": "s"}], "teas"),
    ([{"op": "splice", "path": "/cards/a/body", "at": 0, "delete": 1, "insert": "y"}], "teas"),
    ([{"op": "replace", "path": "/cards/a~1b", "value": {"body": "milk"}}], "milk"),
    ([{"op": "remove", "path": "/cards/a~1b"}, {"op": "add", "path": "/cards/a~1b", "value": {"body": "rice"}}], "rice"),
    ([{"op": "replace", "path": "/cards", "value": {"a/b": {"body": "salt"}}}], "salt"),
]


class Shown:
    """Stands for a document that a test changes."""

    id = "notes/a"

    def __init__(self) -> None:
        self.changes: asyncio.Queue[Change] = asyncio.Queue()

    @asynccontextmanager
    async def watch(self) -> AsyncIterator[AsyncIterator[Change]]:
        async def changes() -> AsyncIterator[Change]:
            while True:
                yield await self.changes.get()

        yield changes()


async def test_an_editor_follows_the_text_of_a_row_even_when_the_row_is_replaced() -> None:
    document, view = Shown(), FIRST
    document.changes.put_nowait(Change(Position(1, 1), view, None, 0, ()))
    async with TextEditor(document, ["cards", "a/b", "body"], AsyncMock(), {}, None) as editor:
        for index, (patch, text) in enumerate(STEPS, 2):
            view = apply_patch(view, patch)
            document.changes.put_nowait(Change(Position(1, index), view, patch, 0, ()))
            await editor.reached(index)
            assert editor.text == text


async def test_closing_the_client_releases_callers_waiting_on_an_editor() -> None:
    async with gateways() as cluster:
        async with connect(cluster.addresses[0], principal="alice@acme") as client:
            await client.create("text", "a")
            await client.send("text", "a", "echo", {"body": "tea"})
            editor = await client.document("text", "a").edit_text(["last", "body"]).__aenter__()
        with pytest.raises(Unavailable, match="closed") as raised:
            await asyncio.wait_for(editor.reached(3), 2)
        await editor.__aexit__(Unavailable, raised.value, None)


@pytest.mark.slow
def test_a_web_page_tracks_the_text_of_a_row_too() -> None:
    assert script_output("row_text.mjs", json.dumps(FIRST), json.dumps([patch for patch, _ in STEPS])) == [
        text for _, text in STEPS
    ]
