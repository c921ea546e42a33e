"""Reads and appends to the update log of a `YDocument`, without parsing the updates."""

from __future__ import annotations

from base64 import b64decode, b64encode
from contextlib import suppress
from typing import Any, Final

from cluster.client import Answer, Document
from cluster.errors import PermissionDenied, UnknownBlob
from cluster.yjs.encoding import EMPTY_UPDATE

INLINE_BYTES_MAX: Final = 128 * 1024


async def updates_after(document: Document, view: Any, seen: int) -> list[bytes]:
    """Return the snapshot, which is empty if it is not needed, and then one update for each later number after `seen`.

    Raises UnknownBlob if a compaction has outdated the view, and PermissionDenied if the view hides the content.
    """
    if "last" not in view:
        raise PermissionDenied(f"the content of {document.id} is not visible to this principal")
    updates = [(await document.blob(view["snapshot"]["hash"])).data if seen < view["through"] else EMPTY_UPDATE]
    for number in range(max(seen, view["through"]) + 1, view["last"] + 1):
        row = view["updates"][str(number)]
        updates.append((await document.blob(row["file"]["hash"])).data if row["file"] else _decode_base64(row["data"]))
    return updates


def _decode_base64(data: str) -> bytes:
    """Decode base64 as a browser does, which allows white space and needs no padding."""
    compact = b"".join(data.encode().split())
    with suppress(ValueError):
        return b64decode(compact + b"=" * (-len(compact) % 4), validate=True)
    return EMPTY_UPDATE


async def read_stored(document: Document) -> tuple[Answer, list[bytes]]:
    """Read a document. Returns the result of the read, and the snapshot followed by the updates."""
    while True:
        read = await document.read()
        with suppress(UnknownBlob):
            return read, await updates_after(document, read.value, 0)


async def message_for(document: Document, update: bytes) -> tuple[str, dict[str, Any]]:
    """Return the channel and the payload that append an update. A large update is uploaded first."""
    if len(update) > INLINE_BYTES_MAX:
        return "push_file", {"file": await document.upload(update)}
    return "push", {"data": b64encode(update).decode()}
