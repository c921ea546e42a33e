"""Tests for the input types that file uploads accept."""

from __future__ import annotations

import io
import mimetypes
import os
from typing import Any

import msgspec
import pytest

from cluster.client.uploads import PART_BYTES, open_binary, type_of, upload_blob
from cluster.documents.state.values.media_types import DEFAULT_MEDIA_TYPE, PICTURES, PLAYED


async def bytes_of(file: Any) -> bytes:
    async def send(part: bytes) -> None:
        raise AssertionError("a small file goes with its message")

    with open_binary(file) as source:
        return (await upload_blob(send, source, DEFAULT_MEDIA_TYPE, None)).data


async def test_pipes_and_buffers_can_be_uploaded_but_strings_cannot() -> None:
    ours, theirs = os.pipe()
    os.write(theirs, b"film")
    os.close(theirs)
    with io.FileIO(ours) as pipe:
        assert [await bytes_of(file) for file in (pipe, bytearray(b"film"), memoryview(b"film"))] == [b"film"] * 3
    with pytest.raises(TypeError, match='"rb"'):
        await bytes_of(io.StringIO("film"))


def test_media_types_are_detected_without_a_system_type_database(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mimetypes, "guess_type", mimetypes.MimeTypes().guess_type)
    names = [
        "PHOTO.JPG",
        *(f"a.{kind}" for kind in ["png", "gif", "webp", "avif", "aac", "flac", "m4a", "mp3", "ogg", "wav", "mp4", "webm"]),
    ]
    assert [name for name in names if type_of(name) not in PICTURES | PLAYED] == []
    assert [type_of("sales.csv"), type_of("sales.csv.gz")] == ["text/csv", DEFAULT_MEDIA_TYPE]


async def test_progress_counts_the_stored_bytes_from_zero_to_the_size() -> None:
    size = 2 * PART_BYTES + 1
    progress = []

    async def send(part: bytes) -> dict[str, str]:
        return {"upload": msgspec.json.decode(part)["id"], "hash": "0" * 64}

    await upload_blob(send, io.BytesIO(bytes(size)), DEFAULT_MEDIA_TYPE, lambda *told: progress.append(told))
    assert progress == [(stored, size) for stored in (0, PART_BYTES, 2 * PART_BYTES, size)]
