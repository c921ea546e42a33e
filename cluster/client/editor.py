"""`TextEditor`: edits a text of a document together with other people.

    async with client.document("text", "notes").edit_text("body") as editor:
        editor.insert(len(editor.text), "and more")     # shown at once in editor.text
        await editor.settled()                          # now it is part of the document

Edits of others arrive by themselves. Only one edit is in flight at a time, and later input goes with the next edit. So a fast
writer sends one message for each round trip, not for each keystroke.

The class of the document must have a channel for edits with two parameters, and give them to `Text.edit`:
`patches: list[{at, delete, insert}]`, applied one after the other, and `base: int`, the index of the text that they start from.
`cluster.examples.text` is such a class. A text in a row is named by its path, and its channel also takes the name of the row:

    client.document("board", "red").edit_text(["cards", card, "body"], parameters={"card": card})

This module sends and receives. local_text.py merges the edits.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Any

from cluster.client.local_text import LocalText, Splice
from cluster.client.own_loop import OwnLoop
from cluster.client.watch import Change
from cluster.documents.state.errors import StaleEdit
from cluster.documents.state.patch import pointer
from cluster.errors import InvalidRequest, PositionRewound, Unavailable
from cluster.ids import Position

if TYPE_CHECKING:
    from cluster.client.client import Document


class TextEditor:
    """Edits one text for one author. `Document.edit_text` makes it. Use it in one event loop.

    If the editing ends because of an error (the document was deleted, the gate closed, an edit was refused), the next call
    raises that error.
    """

    def __init__(
        self,
        document: Document,
        path: Sequence[str],
        channel: str,
        parameters: Mapping[str, Any],
        on_change: Callable[[list[Splice]], None] | None,
    ) -> None:
        self._document = document
        self._path = path
        self._pointer = pointer(path)
        self._channel = channel
        self._parameters = parameters
        self._on_change = on_change
        self._local: LocalText | None = None
        self._epoch = 0
        self._moved = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self._failure: BaseException | None = None

    @property
    def text(self) -> str:
        """The text as the author sees it: the document's text with all local edits."""
        return self._open().text

    @property
    def position(self) -> Position:
        """The document's position that the text includes."""
        return Position(self._epoch, self._open().base)

    def splice(self, at: int, delete: int = 0, insert: str = "") -> None:
        """Delete `delete` code points at `at`, and insert `insert` there.

        Raises IndexError if the place is outside the text, WrongLoop, or the error that ended the editing. Then nothing is
        changed.
        """
        local = self._open()
        self._own_loop.check()
        local.splice(at, delete, insert)
        self._moved.set()

    def insert(self, at: int, text: str) -> None:
        """Insert text. Raises what `splice` raises."""
        self.splice(at, 0, text)

    def delete(self, at: int, count: int = 1) -> None:
        """Delete `count` code points. Raises what `splice` raises."""
        self.splice(at, count)

    async def settled(self) -> None:
        """Wait until the document has all local edits. Raises the error that ended the editing."""
        await self._until(lambda: self._open().settled)

    async def reached(self, index: int) -> None:
        """Wait until the text includes this index of the document. Raises the error that ended the editing."""
        await self._until(lambda: self._open().base >= index)

    async def changed(self) -> None:
        """Wait for any change of the text or of the edit in flight. Raises the error that ended the editing."""
        self._open()
        self._moved.clear()
        await self._moved.wait()
        self._open()

    async def __aenter__(self) -> TextEditor:
        self._own_loop = OwnLoop()
        self._tasks = [asyncio.create_task(self._guard(self._follow())), asyncio.create_task(self._guard(self._send()))]
        try:
            while self._local is None and self._failure is None:
                await self._wait()
            self._open()
        except BaseException:
            await self._stop()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if error is None:
                await self.settled()
        finally:
            await self._stop()

    def _open(self) -> LocalText:
        if self._failure is not None:
            raise self._failure
        assert self._local is not None, "an editor is used within `async with`"
        return self._local

    async def _until(self, reached: Callable[[], bool]) -> None:
        while not reached():
            await self._wait()

    async def _wait(self) -> None:
        self._moved.clear()
        await self._moved.wait()

    async def _stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _guard(self, work: Coroutine[None, None, None]) -> None:
        try:
            await work
        except Exception as error:
            self._failure = self._failure or error
        finally:
            self._moved.set()

    async def _follow(self) -> None:
        async with self._document.watch() as watch:
            async for change in watch:
                self._take_in(change)
        raise Unavailable("the client was closed")

    def _take_in(self, change: Change) -> None:
        text = change.view
        for step in self._path:
            text = text.get(step) if isinstance(text, dict) else None
        if not isinstance(text, str):
            raise InvalidRequest(f"{self._document.id} shows no text {'/'.join(self._path)!r}")
        position = change.position
        if self._local is None:
            self._local = LocalText(text, position.index)
            self._epoch = position.epoch
        elif position.epoch != self._epoch:
            raise PositionRewound(f"{self._document.id} begins anew at {position}", current=position)
        else:
            self._show(self._local.changed(position.index, text, self._splices(change)))
        self._moved.set()

    def _splices(self, change: Change) -> list[Splice] | None:
        """The splices of the text in a step of the document; None if the step does not have them."""
        if change.patch is None:
            return None
        found: list[Splice] = []
        for operation in change.patch:
            if f"{self._pointer}/".startswith(f"{operation['path']}/"):  # the text, or what it is in
                if operation["op"] != "splice":
                    return None
                found.append((operation["at"], operation["delete"], operation["insert"]))
        return found

    def _show(self, splices: list[Splice]) -> None:
        if splices and self._on_change is not None:
            self._on_change(splices)

    async def _send(self) -> None:
        while True:
            local = self._local
            splices = local.take() if local is not None else []
            if local is None or not splices:
                await self._wait()
                continue
            patches = [{"at": at, "delete": delete, "insert": insert} for at, delete, insert in splices]
            try:
                answer = await self._document.send(self._channel, {**self._parameters, "patches": patches, "base": local.base})
            except StaleEdit as error:
                self._show(local.refused(error.index))
            else:
                self._show(local.answered(answer.position.index))
            self._moved.set()
