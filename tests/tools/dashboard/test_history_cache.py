"""Tests that the dashboard follows a document's history."""

import json

from cluster.tools.dashboard.history_cache import HistoryCache
from tests.tools.stored_document import NOTE, StoredNote


async def test_a_cached_history_is_extended_without_fetching_its_code_again():
    note = StoredNote("a")
    cache = HistoryCache(lambda: note.nodes.routes, None)
    assert (await cache.document(NOTE, 0))["last"] == 2
    note.write("b")
    del note.nodes.answers["n1"]["GetBundle"]
    assert [row["position"] for row in (await cache.document(NOTE, 2))["commands"]] == ["1.3"]
    assert json.loads(await cache.at(NOTE, 3, None)) == {"step": 3, "value": {"text": "b"}, "changed": ["/text"]}
    assert json.loads(await cache.at(NOTE, 1, None)) == {"step": 1, "value": {"text": ""}, "changed": []}
