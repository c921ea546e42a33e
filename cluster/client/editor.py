"""`TextEditor`: collaborative editing of a document's Text field.

    async with client.document("text", "notes").edit_text("body") as editor:
        editor.insert(len(editor.text), "and more")     # visible immediately in editor.text
        await editor.settled()                          # now committed to the document

Remote edits are applied automatically. Only one edit is in flight at a time, and later input is batched into the next edit, so
a fast typist sends one message per round trip rather than one per keystroke.

The document class must have an edit channel that passes two parameters to `Text.edit`: `patches: list[{at, delete, insert}]`,
which are applied in order, and `base: int`, the document index that they are based on. `cluster.examples.text` is an example. A
text inside a row is identified by its path, and its channel also takes the row's ID:

    client.document("board", "red").edit_text(["cards", card, "body"], parameters={"card": card})

This module handles the I/O, and local_text.py merges the edits.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Any

from cluster.client.connection.loop_affinity import LoopAffinity
from cluster.client.local_text import LocalText, Splice
from cluster.client.watch import Change
from cluster.documents.state.errors import StaleEdit
from cluster.documents.state.patches.patch import pointer
from cluster.errors import InvalidRequest, PositionRewound, Unavailable
from cluster.ids import Position

if TYPE_CHECKING:
    from cluster.client.client import Answer, Document

__all__ = ["TextEditor"]

SendPinned = Callable[[dict[str, Any], int], Awaitable["Answer"]]
"""Sends an edit that the document executes only in the given epoch."""
OnChange = Callable[[list[Splice]], None]


class TextEditor:
    """A collaborative editor for one Text field, created by `Document.edit_text`. Use it from a single event loop.

    If the editor fails, for example because the document was deleted, access was revoked or an edit was refused, the next call
    raises that error. A new epoch of the document stops the editor with PositionRewound. `draft` still holds the local text.
    """

    def __init__(
        self,
        document: Document,
        path: Sequence[str],
        send_pinned: SendPinned,
        parameters: Mapping[str, Any],
        on_change: OnChange | None,
    ) -> None:
        self._document = document
        self._path = path
        self._pointer = pointer(path)
        self._send_pinned = send_pinned
        self._parameters = parameters
        self._on_change = on_change

        self._local: LocalText | None = None
        self._epoch = 0
        self._moved = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self._failure: BaseException | None = None

    @property
    def text(self) -> str:
        """The local text: the document's text with all local edits applied."""
        return self._open().text

    @property
    def draft(self) -> str:
        """Like `text`, but available after an error has stopped the editor. It may include edits that the document lacks."""
        return "" if self._local is None else self._local.text

    @property
    def position(self) -> Position:
        """The latest document position that the local text includes."""
        return Position(self._epoch, self._open().base)

    def splice(self, at: int, delete: int = 0, insert: str = "") -> None:
        """Delete `delete` code points at offset `at`, and insert `insert` in their place.

        Raises IndexError if the range is outside the text, and WrongLoop on another event loop. If an error has stopped the
        editor, raises that error. In all these cases, the text is unchanged.
        """
        local = self._open()
        self._own_loop.check()
        local.splice(at, delete, insert)
        self._moved.set()

    def insert(self, at: int, text: str) -> None:
        """Insert text at an offset. Raises the same errors as `splice`."""
        self.splice(at, 0, text)

    def delete(self, at: int, count: int = 1) -> None:
        """Delete `count` code points at an offset. Raises the same errors as `splice`."""
        self.splice(at, count)

    async def settled(self) -> None:
        """Wait until all local edits are committed. Raises the error that stopped the editor, if any."""
        await self._until(lambda: self._open().settled)

    async def reached(self, index: int) -> None:
        """Wait until the local text includes all edits up to the document position with this index. Raises the error that
        stopped the editor, if any.
        """
        await self._until(lambda: self._open().base >= index)

    async def changed(self) -> None:
        """Wait until the local text changes, or the edit that is awaiting acknowledgment does. Raises the error that stopped
        the editor, if any.
        """
        self._open()
        self._moved.clear()
        await self._moved.wait()
        self._open()

    async def __aenter__(self) -> TextEditor:
        self._own_loop = LoopAffinity()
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
        assert self._local is not None, "an editor must be used within `async with`"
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
            raise InvalidRequest(f"{self._document.id} has no visible text field {'/'.join(self._path)!r}")
        position = change.position
        if self._local is None:
            self._local = LocalText(text, position.index)
            self._epoch = position.epoch
        elif position.epoch != self._epoch:
            raise PositionRewound(f"{self._document.id} started a new epoch at {position}", current=position)
        else:
            self._show(self._local.changed(position.index, text, self._splices(change)))
        self._moved.set()

    def _splices(self, change: Change) -> list[Splice] | None:
        """Extract the text's splices from a change; None if the change replaces the text instead."""
        if change.patch is None:
            return None
        found: list[Splice] = []
        for operation in change.patch:
            if f"{self._pointer}/".startswith(f"{operation['path']}/"):  # the path is the text or one of its ancestors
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
                answer = await self._send_pinned({**self._parameters, "patches": patches, "base": local.base}, self._epoch)
            except StaleEdit as error:
                self._show(local.refused(error.index))
            else:
                self._show(local.answered(answer.position.index))
            self._moved.set()
