"""Tests for serving a document's blobs over HTTP: who may read them, and how pages embed them."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from cluster.documents.state.values.blob import Blob, as_sent
from cluster.foundation.session.operations import Failure, Reply
from cluster.router.auth.identity import InsecureHeader
from cluster.router.http.app import HttpEdge
from cluster.router.http.guard import Message
from cluster.router.http.watch import SseWatches
from cluster.router.limits import Limits
from cluster.shard.storage.files import PART_BYTES
from tests.router.albums import ALBUM, got, send
from tests.router.echo_backend import EchoBackend
from tests.router.http_serving import browsing

PICTURE = Blob(bytes(range(256)) * 1000, "image/png")


async def test_an_image_is_served_to_its_viewers_and_not_found_for_others() -> None:
    async with browsing() as browser:
        browser.backend.deploy("album", ALBUM)
        browser.backend.create("album", "wall", "alice@acme")
        send(browser, "hang", {"picture": as_sent(PICTURE)})
        shown = await got(browser, PICTURE.hash)
        assert (shown.status, shown.headers["content-type"], shown.body) == (200, "image/png", PICTURE.data)
        hidden, absent = [await got(browser, hash, "bob@acme") for hash in (PICTURE.hash, Blob(b"never").hash)]
        assert (hidden.status, hidden.body) == (404, absent.body)
        missing = await browser.get(f"/album/none/-blob/{PICTURE.hash}")
        assert missing.body == absent.body
        send(browser, "show", {"hash": PICTURE.hash})
        seen = await got(browser, PICTURE.hash, "bob@acme")
        assert seen.body == PICTURE.data
        again = await got(browser, PICTURE.hash, "bob@acme", if_none_match=seen.headers["etag"])
        assert (again.status, again.body) == (304, b"")
        part = await got(browser, PICTURE.hash, range="bytes=256-")
        assert (part.status, part.headers["content-range"]) == (206, "bytes 256-255999/256000")
        assert part.body == PICTURE.data[256:]
        assert [(await got(browser, PICTURE.hash, if_match=tag)).status for tag in (seen.headers["etag"], '"a"')] == [200, 412]
        assert (await browser.request("HEAD", f"/album/wall/-blob/{PICTURE.hash}")).headers["content-length"] == "256000"


async def test_a_file_that_a_browser_could_execute_is_served_as_a_download() -> None:
    async with browsing() as browser:
        browser.backend.deploy("album", ALBUM)
        browser.backend.create("album", "wall", "alice@acme")
        for media_type in ("text/html", "image/svg+xml", "text/javascript", "application/pdf"):
            script = Blob(b"<script>alert(1)</script>", media_type)
            send(browser, "hang", {"picture": as_sent(script)})
            answer = await got(browser, script.hash)
            assert answer.headers["content-type"] == "application/octet-stream"
            assert answer.headers["content-disposition"].startswith("attachment;")
            assert answer.headers["x-content-type-options"] == "nosniff"
            send(browser, "take_down", {"hash": script.hash})


SERVING = """
from moot import Blob, Command, Document, Response, anyone, on, read

class Album(Document, on_missing="create"):
    gate = anyone
    picture: Blob | None = None

    @on.message
    def hang(self, ctx: Command, picture: Blob) -> None:
        self.picture = picture

    @read.http("/{how}")
    def show(self, how: str) -> Response:
        body = "<p>own" if how == "own" else self.picture.data
        headers = {"content-disposition": "inline"} if how == "trusted" else {}
        return Response(body, media_type=self.picture.media_type, headers=headers)
"""


async def test_an_upload_that_a_handler_returns_as_a_page_is_a_download() -> None:
    async with browsing() as browser:
        browser.backend.deploy("album", SERVING)
        for media_type, expected in (("text/html", "attachment"), ("image/svg+xml", "attachment"), ("image/png", None)):
            send(browser, "hang", {"picture": as_sent(Blob(b"<script>alert(1)</script>", media_type))})
            answers = [await browser.get(f"/album/wall/{how}") for how in ("file", "own", "trusted")]
            assert [answer.headers.get("content-disposition") for answer in answers] == [expected, None, "inline"]


async def test_an_invalid_hash_is_treated_as_an_ordinary_path() -> None:
    async with browsing() as browser:
        browser.backend.deploy("album", ALBUM)
        browser.backend.create("album", "wall", "alice@acme")
        for path in ("-blob/", "-blob/tea", "-blob/" + "A" * 64, "-blob/" + "a" * 64 + "/x", "-blobs/" + "a" * 64):
            assert (await browser.get(f"/album/wall/{path}")).status == 404
        assert (await browser.post(f"/album/wall/-blob/{PICTURE.hash}")).status == 404


async def test_a_download_is_aborted_if_the_rest_of_the_file_is_unreadable() -> None:
    """Over HTTP/2, the text of a second response would look like the end of the file."""
    outcomes = [Reply(1, payload=b'{"size":5000000,"media_type":"video/mp4"}'), Reply(2, payload=bytes(PART_BYTES))]
    sent: list[Message] = []

    async def run(*_: object, **__: object) -> Reply | Failure:
        return outcomes.pop(0) if outcomes else Failure("UNAVAILABLE", "no leader", True, "no")

    async def receive() -> Message:
        return {"type": "http.request"}

    async def take(message: Message) -> None:
        sent.append(message)

    calls: Any = SimpleNamespace(run=run, traceparent_of=lambda _: "")
    path = f"/album/wall/-blob/{PICTURE.hash}"
    scope = {"type": "http", "method": "GET", "path": path, "raw_path": path.encode(), "query_string": b"as=ann"}
    edge = HttpEdge(calls, InsecureHeader("127.0.0.1"), SseWatches(EchoBackend(), Limits()))
    await edge(scope | {"headers": [], "client": ("127.0.0.1", 1)}, receive, take)
    assert [each["status"] for each in sent if "status" in each] == [200]
    assert sent[-1]["more_body"], "the server cuts off an answer without an end"
