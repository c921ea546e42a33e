"""Tests the cursors with which a client resumes a feed, and when it has caught up."""

from contextlib import aclosing

import msgspec

from cluster.client import connect
from cluster.v1 import documents_pb2 as wire
from tests.client.cluster_of_gateways import gateways


async def test_only_the_last_change_of_a_page_advances_the_cursor(monkeypatch):
    """Resuming after an earlier change must deliver the rest of its page."""
    pages = {"start": ("abc", "middle"), "middle": ("de", "end")}

    async def call(client, service, method, request, response, **options):
        keys, after = pages[request.after]
        changes = msgspec.json.encode([{"document": key, "value": 1} for key in keys])
        return wire.FeedResponse(changes=changes, after=after, more=True)

    async with gateways() as cluster, connect(cluster.addresses[0], principal="ann@acme") as client:
        monkeypatch.setattr(type(client), "call", call)
        async with aclosing(client.feed("text", "all", after="start")) as feed:
            cursors = [(await anext(feed)).after for _ in "abcde"]
    assert cursors == ["start", "start", "middle", "middle", "end"]


async def test_a_feed_has_caught_up_whenever_there_is_no_more(monkeypatch):
    after, expected = "saved", [False, True, False, True]
    more = iter([True, False, True, False])

    async def call(client, service, method, request, response, **options):
        return wire.FeedResponse(changes=b"[]", after=f"{request.after}+", more=next(more))

    async with gateways() as cluster, connect(cluster.addresses[0], principal="ann@acme") as client:
        monkeypatch.setattr(type(client), "call", call)
        async with aclosing(client.feed_pages("text", "all", after=after)) as feed:
            pages = [await anext(feed) for _ in expected]
    assert [page.caught_up for page in pages] == expected
    assert pages[-1].after == f"{after}++++"
