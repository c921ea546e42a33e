"""Tests for HTTP uploads with chunked bodies, and with parameters in their media types."""

import hashlib
from contextlib import asynccontextmanager

import pytest

from cluster.errors import InvalidRequest
from cluster.router.http.upload_body import UploadBody
from cluster.shard.files import uploads
from cluster.shard.storage.files import PART_BYTES
from tests.router.albums import ALBUM, got, send
from tests.router.http_serving import browsing

UPLOAD = "/album/wall/-upload"


@asynccontextmanager
async def album():
    async with browsing() as browser:
        browser.backend.deploy("album", ALBUM)
        browser.backend.create("album", "wall", "alice@acme")
        yield browser


async def streamed(browser, data):
    pieces = [data[at : at + 100_000] for at in range(0, len(data), 100_000)]
    body = b"".join(b"%x\r\n%b\r\n" % (len(piece), piece) for piece in [*pieces, b""])
    return await browser.post(UPLOAD, body, {"transfer-encoding": "chunked", "content-length": ""})


@pytest.mark.slow
async def test_a_chunked_body_of_any_size_arrives_whole():
    async with album() as browser:
        for size in (0, 2000, PART_BYTES, PART_BYTES + 1, 2 * PART_BYTES, 8 * PART_BYTES, 8 * PART_BYTES + 1):
            data = hashlib.shake_128(b"film").digest(size)
            send(browser, "hang", {"picture": (await streamed(browser, data)).json})
            assert (await got(browser, hashlib.sha256(data).hexdigest())).body == data


@pytest.mark.parametrize(
    ("constant", "limit"),
    [("FILE_BYTES", "file_bytes_max"), ("FILES_BYTES", "files_bytes_max"), ("UNNAMED_BYTES_MAX", "unnamed_bytes_max")],
)
async def test_a_chunked_body_that_outgrows_a_limit_is_refused_and_frees_its_quota(monkeypatch, constant, limit):
    monkeypatch.setattr(uploads, constant, 8 * PART_BYTES)
    async with album() as browser:
        refused = await streamed(browser, bytes(8 * PART_BYTES + 1))
        assert (refused.status, refused.error["details"]["limit"]) == (413, limit)
        assert (await streamed(browser, bytes(8 * PART_BYTES))).status == 200


@pytest.mark.parametrize(("headers", "last"), [({}, "http.disconnect"), ({"content-length": "4"}, "http.request")])
async def test_a_truncated_body_is_not_stored_as_a_file(headers, last):
    messages = [{"type": "http.request", "body": b"tea", "more_body": True}, {"type": last}]

    async def receive():
        return messages.pop(0)

    with pytest.raises(InvalidRequest, match="incomplete"):
        await UploadBody(headers, receive).read()


@pytest.mark.slow
async def test_parameters_are_accepted_but_never_affect_how_a_file_is_served():
    download = "application/octet-stream"
    served = {
        "audio/webm;codecs=opus": "audio/webm",
        "video/webm;codecs=vp8,opus": "video/webm",
        'video/x-matroska;codecs="avc1,opus"': "video/x-matroska",
        "image/png;a=,text/html": "image/png",
        'text/plain; charset="utf-8"': download,
        "text/html;a=,image/png": download,
        "image/svg+xml; charset=utf-8": download,
        "video/webm+xml; codecs=vp8": download,
    }
    async with album() as browser:
        for sent, expected in served.items():
            for data in (sent.encode(), sent.encode() + bytes(PART_BYTES)):
                uploaded = await browser.post(UPLOAD, data, {"content-type": sent})
                for picture in (uploaded.json | {"media_type": sent}, uploaded.json):
                    send(browser, "hang", {"picture": picture})
                headers = (await got(browser, hashlib.sha256(data).hexdigest())).headers
                assert (headers["content-type"], "content-disposition" in headers) == (expected, expected == download)
        assert (await browser.post(UPLOAD, b"tea", {"content-type": "image/png, text/html"})).status == 400


async def test_a_compressed_body_is_not_stored_as_the_file():
    async with album() as browser:
        answers = [await browser.post(UPLOAD, b"tea", {"content-encoding": each}) for each in ("gzip", "Identity")]
        assert [answer.status for answer in answers] == [415, 200]
