"""Reads, edits and restores the content of a `YDocument` from a backend."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any, Final

from pycrdt import Doc, Map, Text, UndoManager, XmlElement, XmlText, merge_updates, write_message

from cluster.client import Document
from cluster.errors import ConfigurationInvalid
from cluster.yjs.encoding import EMBED, FORMAT, TYPE, Outline, Reader, parse_json
from cluster.yjs.log import message_for, read_stored
from cluster.yjs.merging import mask, merge_with_pycrdt, unmask
from cluster.yjs.nodejs import merge_with_yjs

LINE_BREAKS: Final = ("hardBreak", "hard_break", "linebreak")
INLINE: Final = ("linebreak", "link", "autolink", "mark", "overflow")


async def load(document: Document) -> Doc[Any]:
    """Return a copy of the content.

    Raises the same errors as `Document.read`, and ConfigurationInvalid if pycrdt cannot represent every saved edit.
    """
    return await _doc_of(await _content(document), _readable)


async def _content(document: Document) -> bytes:
    _, updates = await read_stored(document)
    if merged := await asyncio.to_thread(merge_with_pycrdt, updates):
        return merged
    try:
        merged = await asyncio.to_thread(merge_with_yjs, updates)
    except ConfigurationInvalid as unavailable:
        raise ConfigurationInvalid(f"{document.id} has an update that only Yjs can merge: {unavailable}") from None
    await _check_mergeable(document, merged)
    return merged


async def _check_mergeable(document: Document, *updates: bytes) -> None:
    if not await asyncio.to_thread(merge_with_pycrdt, updates):
        raise ConfigurationInvalid(f"pycrdt cannot represent this content of {document.id}: use moot-client/yjs/backend")


async def _doc_of(update: bytes, convert: Callable[[int, bytes], bytes]) -> Doc[Any]:
    doc: Doc[Any] = Doc()
    doc.apply_update(await asyncio.to_thread(lambda: Outline(update).map_values(convert)))
    return doc


def _readable(kind: int, value: bytes) -> bytes:
    """Return the closest value that pycrdt reads. An XmlHook becomes an XmlElement, and half a surrogate pair U+FFFD."""
    if kind in (FORMAT, EMBED):
        text = json.dumps(parse_json(Reader(value).string()), ensure_ascii=False)
        return write_message(text.encode("utf-16", "surrogatepass").decode("utf-16", "replace").encode())
    return b"\3" + value[1:] if kind == TYPE else value


async def read_text(document: Document, name: str = "default") -> str:
    """Return the plain text of the Y.Text or Y.XmlFragment with this name. Each block of rich text becomes a line."""
    # Updates do not record the type of a root. Read as a text, a fragment yields its children as embeds.
    return _text((await load(document)).get(name, type=Text))


def _text(node: object) -> str:
    if _kind(node) in LINE_BREAKS:
        return "\n"
    if isinstance(node, str):
        return node
    if not isinstance(node, Text | XmlText | XmlElement):
        return ""
    children = list(node.children) if isinstance(node, XmlElement) else [part for part, _ in node.diff()]

    # Yjs does not record which nodes are blocks. The siblings of text are taken to be inline, except for a nested list.
    text_type = XmlText if isinstance(node, XmlElement) else str
    has_text = any(isinstance(child, text_type) or _kind(child) in INLINE for child in children)
    is_block = [not has_text or _kind(child) == "list" for child in children]

    parts = []
    for at, child in enumerate(children):
        if at and (is_block[at - 1] or is_block[at]):
            parts.append("\n")
        parts.append(_text(child))
    return "".join(parts)


def _kind(node: object) -> object:
    """Return the editor's name for a node. Lexical stores it as `__type`."""
    if isinstance(node, XmlElement):
        return node.tag
    if isinstance(node, XmlText):
        return node.attributes.get("__type")
    if isinstance(node, Map):
        return node.get("__type")
    return None


@asynccontextmanager
async def edit(document: Document) -> AsyncIterator[Doc[Any]]:
    """Change the content in `async with edit(document) as doc`. The changes are committed as one update when the block ends,
    unless it raises. Raises the same errors as `Document.send`.
    """
    doc = await load(document)
    updates = []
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
    Outline(version)  # raises ValueError if it is malformed
    content = await _content(document)
    await _check_mergeable(document, version, content)
    doc = await _doc_of(content, mask)
    past = await _doc_of(version, mask)
    updates = []
    # Undoing all later changes leaves the unchanged parts alone, so cursors and concurrent edits keep their places.
    undo = UndoManager(scopes=[past.get(name, type=Text) for name in {*doc.keys(), *past.keys()}])
    past.apply_update(doc.get_update())
    undo.undo()
    subscription = doc.observe(lambda event: updates.append(event.update))
    doc.apply_update(past.get_update(doc.get_state()))
    doc.unobserve(subscription)
    if updates:
        await document.send(*await message_for(document, Outline(merge_updates(*updates)).map_values(unmask)))
