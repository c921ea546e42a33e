"""Tests for uploads, downloads and event streams on scripted requests: chunks, timeouts, and the budgets that they hold."""

from __future__ import annotations

import base64
import json
from functools import partial

import pytest

from cluster.foundation.http2.server.request_budget import ClientQuota, RequestBudget
from cluster.foundation.session.operations import Consistency, Delta, Emitted, Failure, Reply
from cluster.router.auth.identity import InsecureHeader
from cluster.router.http import files, watch
from cluster.router.http.app import HttpEdge
from cluster.router.http.guard import STRANGER
from cluster.router.limits import Limits
from cluster.router.sessions import transfers
from tests.router.scripted import CLIENT, Backend, Exchange, advance, expect_after

DATA, GONE = b"0123456789", Failure("FILE_GONE", "", False, "no")
UPLOAD, BLOB, WATCH = (f"/text/a/{path}?as=ann" for path in ("-upload", f"-blob/{'ab' * 32}", "-watch"))


class Node(Backend):
    """An edge for visitors, and its node, which has one file. Only the leader has the second chunk."""

    def __init__(self):
        super().__init__()
        self.budget, self.lost = RequestBudget(), None
        self.watches = watch.SseWatches(self, Limits(write_timeout_ms=300), self.budget)
        self.edge = HttpEdge(self, InsecureHeader("127.0.0.1"), self.watches, unfinished=self.budget)

    def traceparent_of(self, metadata):
        return ""

    async def run(self, operation, remaining_ms, parent=""):
        self.seen.append(operation)
        number = int(operation.channel.partition("/")[2] or 0)
        if number == self.lost or (number == 2 and operation.consistency == Consistency.ANY):
            return GONE
        return Reply(0, payload=DATA[4 * number - 4 : 4 * number] if number else b'{"size":10,"media_type":"image/png"}')

    async def request(self, *args, stranger=CLIENT, **options):
        exchange = Exchange(*args, **options)
        exchange.scope[STRANGER] = stranger
        return await exchange.start(self.edge)


@pytest.fixture
def node(monkeypatch):
    for module, name in ((files, "PART_BYTES"), (transfers, "BLOB_BYTES_MAX"), (transfers, "PART_BYTES")):
        monkeypatch.setattr(module, name, 4)
    monkeypatch.setattr(files, "SENT_BYTES", 3)
    yield (node := Node())
    assert node.budget.held_bytes == node.budget.requests.all == 0, "every request returns its budget"


@pytest.mark.parametrize("is_declared", [False, True])
@pytest.mark.parametrize("size", [0, 4, 5, 8, 10])
async def test_a_small_upload_is_inlined_and_a_large_one_is_approved_sent_and_committed(node, size, is_declared):
    data, length = DATA[:size], {"content_length": str(size)} if is_declared else {}
    upload = await node.request(UPLOAD, "PUT", [*(bytes([byte]) for byte in data), b""], content_type="Image/PNG", **length)

    chunks = [(-1, b""), *((at, data[at : at + 4]) for at in range(0, size, 4)), (size, b"")] if size > 4 else []
    assert [(each.offset, each.payload) for each in node.seen] == chunks
    assert all(each.size == size if is_declared or each.offset == size else each.size > each.offset for each in node.seen)
    reference = {"size": 10} if chunks else {"data": base64.b64encode(data).decode()}
    assert json.loads(upload.body) == reference | {"media_type": "image/png"}


@pytest.mark.parametrize(
    "headers",
    [{"content_length": each} for each in ("-1", "1" * 16, "3")]
    + [{"content_type": each} for each in ("?", "multipart/form-data")],
)
async def test_an_invalid_upload_is_drained_and_rejected(node, headers):
    upload = await node.request(UPLOAD, "POST", [b"1", b"2"], **headers)

    assert (upload.status, upload.incoming.qsize(), node.seen) == (400, 0, [])


async def test_an_upload_holds_one_chunk_until_it_stalls_and_a_denied_one_is_not_invited(node):
    await advance()
    upload = await node.request(UPLOAD, "POST", [DATA[:9]], ends=False, content_length="11")
    assert (node.budget.held_bytes, node.budget.requests.all) == (3, 1)
    await advance(transfers.PART_TIMEOUT_S * 1000)
    await expect_after(1000, lambda: upload.status == 400)

    node.lost = 0
    assert (await node.request(UPLOAD, "POST", [], content_length="9", expect="100-continue")).status == 410


@pytest.mark.parametrize(
    ("target", "quota"), [(UPLOAD, "bytes"), (UPLOAD, "requests"), (BLOB, "requests"), (WATCH, "requests")]
)
async def test_a_visitor_without_a_quota_is_rejected(node, target, quota):
    setattr(node.budget, quota, ClientQuota(0, 0, 0))

    assert (await node.request(target, "POST" if target == UPLOAD else "GET")).status == 429


async def test_every_range_of_a_file_is_read_from_exactly_its_chunks(node):
    for first, last in [(0, 9), (0, 0), (3, 4), (4, 7), (5, 99), (9, 9)]:
        node.seen.clear()
        download, end = await node.request(BLOB, range=f"bytes={first}-{last}"), min(last, 9)
        assert (download.status, download.body, download.is_complete) == (206, DATA[first : last + 1], True)
        assert download.headers["content-range"] == f"bytes {first}-{end}/10"
        assert {int(each.channel[-1]) for each in node.seen[1:]} == set(range(first // 4 + 1, end // 4 + 2))

    head = await node.request(BLOB, "HEAD", range="bytes=1-2")
    assert (head.status, head.headers["content-length"], head.body) == (200, "10", b"")


async def test_a_download_that_fails_gets_an_error_or_else_stays_incomplete(node):
    node.lost = 1
    assert (await node.request(BLOB)).status == 410

    node.lost = 3
    cut = await node.request(BLOB)
    assert (cut.body, cut.is_complete, cut.task.result()) == (DATA[:8], False, None)


async def test_an_event_stream_has_comments_only_after_its_status_and_ends_with_its_watch(node):
    stream = await node.request(WATCH)
    await advance(watch.KEEP_ALIVE_S * 1000)
    assert not stream.sent

    node.deliver(Reply(1), delta := Delta(1, 1, 1, 1, 2, emitted=[Emitted("Rang", b"1", 1, 2)]))
    await advance()
    await expect_after(watch.KEEP_ALIVE_S * 1000, lambda: stream.body.endswith(b":\n\n"))
    assert stream.body == b'id: 1.2\n\nevent: event\ndata: {"name":"Rang","payload":1}\n\n:\n\n'
    assert node.grants == [(1, delta.credit_bytes)]

    node.deliver(Delta(1, 1, 2, 1, 2, failure=GONE))
    await advance()
    assert (stream.status, stream.is_complete, node.streams[0].closed) == (200, True, True)


async def test_event_streams_of_users_are_limited_until_they_end(node, monkeypatch):
    monkeypatch.setattr(watch, "STREAMS_MAX", 1)
    follow = partial(node.request, WATCH, stranger=None)
    visitor, user = await node.request(WATCH), await follow()
    node.deliver(Delta(1, 1, 1, 1, 2))
    assert ((await follow()).status, (await node.request(WATCH)).status) == (429, None)

    user.reading.clear()
    node.streams[1].deliver([Delta(1, 1, 2, 1, 3)])
    await expect_after(300, lambda: user.task.done())
    assert (user.is_complete, (await follow()).status) == (False, None)

    node.watches.leave()
    await advance()
    assert visitor.status == 503
