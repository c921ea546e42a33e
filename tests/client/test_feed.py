"""Tests the cursors with which a client resumes a feed."""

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
