"""Sends a file to the cluster in parts, before a message names it."""

from __future__ import annotations

import contextlib
import io
import mimetypes
import os
import secrets
from collections.abc import Awaitable, Callable
from typing import Any, BinaryIO, Final

import msgspec

from cluster.documents.state.blob import BLOB_BYTES_MAX, DEFAULT_MEDIA_TYPE, UPLOAD_DIGITS, Blob, uploaded_blob
from cluster.errors import InvalidRequest, UploadLost

PART_BYTES: Final = BLOB_BYTES_MAX
ATTEMPTS_MAX: Final = 5
"""Each time the leader of the document died, which happens once in a while."""
_SHOWN: Final = {
    **{f".{kind}": f"image/{kind}" for kind in ("avif", "webp")},
    **{f".{kind}": f"audio/{kind}" for kind in ("aac", "flac", "ogg", "wav")},
    ".m4a": "audio/mp4",
}
"""Types that nodes let browsers show and play. Other systems have other names for them, and slim containers none."""


def opened(file: str | os.PathLike[str] | bytes | BinaryIO) -> contextlib.AbstractContextManager[BinaryIO]:
    """Raises OSError, or TypeError for a file that is open for text."""
    if isinstance(file, bytes | bytearray | memoryview):
        return io.BytesIO(file)
    if isinstance(file, str | os.PathLike):
        return open(file, "rb")
    if isinstance(file, io.TextIOBase):
        raise TypeError('an upload takes bytes: open the file with "rb", or give sys.stdin.buffer')
    return contextlib.nullcontext(file)


def type_of(file: object) -> str:
    """The media type that the name of a file tells."""
    name = file if isinstance(file, str | os.PathLike) else getattr(file, "name", "")
    if not isinstance(name, str | os.PathLike):
        return DEFAULT_MEDIA_TYPE
    guessed, compression = mimetypes.guess_type(os.fspath(name))
    if compression:  # `sales.csv.gz` is no text
        return DEFAULT_MEDIA_TYPE
    return _SHOWN.get(os.path.splitext(name)[1].lower()) or guessed or DEFAULT_MEDIA_TYPE


async def uploaded(
    send: Callable[[bytes], Awaitable[Any]], source: BinaryIO, media_type: str, on_progress: Callable[[int, int], None] | None
) -> Blob:
    """The file as messages take it. send: sends a part, as `Read.upload` has it, and returns the answer. Raises what that
    raises, and InvalidRequest if the gateway is older than this client.
    """
    try:
        start = source.tell()
        size = source.seek(0, io.SEEK_END) - start
    except OSError:  # a pipe or a download: the size must be known first, and an upload may begin again
        return await uploaded(send, io.BytesIO(source.read()), media_type, on_progress)
    source.seek(start)
    if size <= BLOB_BYTES_MAX:
        return Blob(source.read(), media_type)
    for attempt in range(1, ATTEMPTS_MAX + 1):
        try:
            source.seek(start)
            told = await _attempt(send, source, size, on_progress)
            return uploaded_blob(told["hash"], size, media_type, told["upload"])
        except UploadLost:
            if attempt == ATTEMPTS_MAX:
                raise
    raise AssertionError("the last attempt returns or raises")


async def _attempt(
    send: Callable[[bytes], Awaitable[Any]], source: BinaryIO, size: int, on_progress: Callable[[int, int], None] | None
) -> Any:
    upload = secrets.token_hex(UPLOAD_DIGITS // 2)
    told = await send(msgspec.json.encode({"id": upload, "size": size}))
    if type(told) is not dict or told.get("upload") != upload:
        raise InvalidRequest("a node of the cluster is of a release before 0.3, which takes no files of more than 256 KiB")
    for offset in range(0, size, PART_BYTES):
        if on_progress is not None:
            on_progress(offset, size)
        data = source.read(min(PART_BYTES, size - offset))
        await send(msgspec.json.encode({"id": upload, "size": size, "offset": offset, "data": data}))
    if on_progress is not None:
        on_progress(size, size)
    return await send(msgspec.json.encode({"id": upload, "size": size, "offset": size}))
