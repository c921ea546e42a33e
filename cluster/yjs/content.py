"""Reads, edits and restores the content of a `YDocument` from a backend."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from pycrdt import Doc, Text, UndoManager, XmlElement, XmlText, merge_updates

from cluster.client import Document
from cluster.yjs.log import message_for, read_merged


async def load(document: Document) -> Doc[Any]:
    """Return a copy of the content. Raises the same errors as `Document.read`."""
    _, content = await read_merged(document)
    doc: Doc[Any] = Doc()
    doc.apply_update(content)
    return doc


async def read_text(document: Document, name: str = "default") -> str:
    """Return the plain text of the Y.Text or Y.XmlFragment with this name. Each block of rich text becomes a line."""
    # Updates do not record the type of a root. Read as a text, a fragment yields its children as embeds.
    parts = [part for part, _ in (await load(document)).get(name, type=Text).diff()]
    return ("" if any(isinstance(part, str) for part in parts) else "\n").join(map(_text, parts))


def _text(node: object) -> str:
    if isinstance(node, XmlText):
        return "".join(_text(part) for part, _ in node.diff())
    if not isinstance(node, XmlElement):
        return node if isinstance(node, str) else ""
    children = list(node.children)
    separator = "" if any(isinstance(child, XmlText) for child in children) else "\n"
    return "\n" if node.tag in ("hardBreak", "hard_break") else separator.join(map(_text, children))


@asynccontextmanager
async def edit(document: Document) -> AsyncIterator[Doc[Any]]:
    """Change the content in `async with edit(document) as doc`. The changes are committed as one update when the block ends,
    unless it raises. Raises the same errors as `Document.send`.
    """
    doc, updates = await load(document), []
    subscription = doc.observe(lambda event: updates.append(event.update))
    try:
        yield doc
    finally:
        doc.unobserve(subscription)
    if updates:
        await document.send(*await message_for(document, merge_updates(*updates)))


async def restore(document: Document, version: bytes) -> None:
    """Revert the content with a new update, which connected editors receive like any other.

    version: the result of an earlier `(await load(document)).get_update()`. Raises the same errors as `edit`.
    """
    async with edit(document) as doc:
        past: Doc[Any] = Doc()
        past.apply_update(version)
        # Undoing all later changes leaves the unchanged parts alone, so cursors and concurrent edits keep their places.
        undo = UndoManager(scopes=[past.get(name, type=Text) for name in {*doc.keys(), *past.keys()}])
        past.apply_update(doc.get_update())
        undo.undo()
        doc.apply_update(past.get_update(doc.get_state()))
