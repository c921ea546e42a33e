"""Tests for public pages (`page=` on a class): their files need no credentials, but the rest of the space does."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Iterable

import jwt
import pytest

from cluster.documents.deploy import bundle
from cluster.documents.deploy.bundle import Bundle
from cluster.documents.http.requests import Request, payload_of
from cluster.documents.runtime import PAGE_CHANNEL
from cluster.documents.state.values.blob import Blob, as_sent
from cluster.errors import InvalidBundle
from cluster.foundation.session.operations import Kind, Operation
from cluster.router.auth.token_identity import NOBODY
from cluster.router.sessions.session import Dependencies
from cluster.simulate.node import SimulatedNode
from tests.router.http.secure_browser import SecureBrowser
from tests.router.http_serving import MemoryBackend
from tests.router.public_album import PAGE, SOURCE, album
from tests.router.secure import TRUSTING, serving_securely, token_of

PICTURE = Blob(b"a picture", "image/png")


@pytest.fixture
async def stranger() -> AsyncIterator[SecureBrowser]:
    """Somebody without a token, in a secure cluster where nothing is open to everybody but these pages."""
    backend = MemoryBackend()
    backend.deploy("album", album())
    backend.create("album", "ours", "alice@staff", json.dumps({"cover": as_sent(PICTURE)}).encode())
    around = Dependencies(has_page=lambda space: space == "album")
    async with serving_securely(backend, dependencies=lambda: around) as caller:
        browser = SecureBrowser(caller.port)
        browser.who = ""
        yield browser


def without_time(headers: Iterable[tuple[str, str]]) -> dict[str, str]:
    return {name: value for name, value in headers if name != "date"}


@pytest.mark.parametrize("path", ["", "/", "/static/page.js", "/static/none.js", "/feed", "/-watch", f"/-blob/{PICTURE.hash}"])
async def test_the_response_does_not_reveal_whether_the_document_exists(stranger: SecureBrowser, path: str) -> None:
    ours, none = [await stranger.get(f"/album/{key}{path}") for key in ("ours", "none")]
    assert (ours.status, ours.body) == (none.status, none.body)
    assert without_time(ours.headers.items()) == without_time(
        (name, value.replace("/none/", "/ours/")) for name, value in none.headers.items()
    )


def test_concurrent_requests_for_a_file_share_its_bytes() -> None:
    node, replies = MemoryBackend(), []
    node.deploy("album", album())
    asked = payload_of(Request("GET", "/static/page.js", {}))
    reads = [Operation(number, Kind.READ.value, "album", "ours", NOBODY, PAGE_CHANNEL, asked) for number in (1, 2)]
    node.open(replies.extend).submit(reads)
    assert replies[0].payload
    assert replies[0].payload is replies[1].payload


@pytest.mark.slow
async def test_only_files_of_the_bundle_are_public(stranger: SecureBrowser) -> None:
    assert (await stranger.get("/album/ours/")).body == PAGE
    assert (await stranger.get("/album/ours/static/page.js")).body == b"let album;"
    for path in (f"-blob/{PICTURE.hash}", "feed", "-watch", "-aggregate/Albums", "static/none.js", "static/../feed"):
        assert (await stranger.get(f"/album/ours/{path}")).status in (400, 401), path
    for method in ("POST", "DELETE"):
        assert (await stranger.get("/album/ours/", method)).status == 401
    stranger.who = "alice@staff"
    assert (await stranger.get(f"/album/ours/-blob/{PICTURE.hash}")).body == PICTURE.data
    assert (await stranger.get("/album/ours/")).body == PAGE


async def test_a_large_public_file_is_served_regardless_of_the_token() -> None:
    """The token is first read when the answer is written, and may contain a time that fits no float."""
    script, backend = b" " * 100_000, MemoryBackend()
    backend.deploy("album", Bundle("album", tuple(sorted((dict(album().files) | {"album/static/page.js": script}).items()))))
    claims = jwt.decode(token_of("alice@staff"), options={"verify_signature": False})
    forged = jwt.encode(claims | {"iat": 10**400}, "", "none")
    async with serving_securely(backend, dependencies=lambda: Dependencies(has_page=lambda space: True)) as caller:
        reader, writer = await asyncio.open_connection("127.0.0.1", caller.port, ssl=TRUSTING)
        with contextlib.closing(writer):
            asked = f"GET /album/ours/static/page.js HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {forged}\r\n\r\n"
            writer.write(asked.encode())
            async with asyncio.timeout(5):
                assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
                assert await reader.readexactly(len(script)) == script


async def test_a_page_exposes_its_code_hash_in_server_timing(stranger: SecureBrowser) -> None:
    code = bundle.code_hash(album().encode()).hex()[:8]
    page = await stranger.get("/album/none/")
    assert page.headers["server-timing"] == f'moot;desc="{code}"'
    assert (await stranger.get("/album/none/", if_none_match=page.headers["etag"])).status == 304
    stranger.who = "alice@staff"
    assert (await stranger.get("/album/none/")).headers["server-timing"] == f'moot;desc="{code}", moot-user'


@pytest.mark.parametrize(
    ("source", "said"),
    [
        (SOURCE.replace("index.html", "none.html"), "has no file static/none.html.*build the page first"),
        (SOURCE.replace('"/feed"', '"/"'), "page= conflicts with"),
    ],
)
def test_an_invalid_page_is_rejected_with_its_location(source: str, said: str) -> None:
    with pytest.raises(InvalidBundle, match=f"album/__init__.py:4: http-route: .*{said}"):
        SimulatedNode(0, 0, None).deploy("album", album(source).encode())
