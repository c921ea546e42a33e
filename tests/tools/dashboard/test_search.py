"""Tests for the dashboard's search in the state of documents."""

import asyncio

from cluster.tools.dashboard.search import AROUND, search
from tests.tools.stored_document import NOTE, StoredNote


async def test_a_match_is_shown_with_its_context():
    routes = StoredNote("<" * 100 + "Tea" + ">" * 100).nodes.by_name
    match = {"document": "notes/a", "path": "/text", "around": f"…{'<' * AROUND}Tea{'>' * AROUND}…"}
    assert await search(routes, [NOTE], "tea", asyncio.Lock()) == {"found": [match], "read": 1}
    assert await search(routes, [NOTE], "milk", asyncio.Lock()) == {"found": [], "read": 1}
