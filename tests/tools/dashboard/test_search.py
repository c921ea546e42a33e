"""Tests for the dashboard's listing of documents, and its search in their state."""

import asyncio

import pytest

from cluster.tools.dashboard import search
from cluster.tools.dashboard.holders import Holders
from cluster.tools.dashboard.search import AROUND, Finder, find_matches
from tests.tools.dashboard.boards import SPACE, boards
from tests.tools.stored_document import NOTE, StoredNote


def finder_of(routes):
    return Finder(Holders(lambda: routes), asyncio.Lock())


async def test_a_match_is_shown_with_its_context():
    finder = finder_of(StoredNote("İ" * 100 + "Tea" + ">" * 100).nodes.routes)  # İ has two characters in lower case
    assert await finder.match(NOTE, "tea") == {"path": "/text", "around": f"…{'İ' * AROUND}Tea{'>' * AROUND}…"}
    assert await finder.match(NOTE, "milk") is None


def test_text_is_found_in_values_and_keys():
    value = {"a/b": [7, {"text": f"{'x' * 40} the Cellar"}], "cellar": 4711}
    assert list(find_matches("cellar", value, "")) == [
        {"path": "/a~1b/1/text", "around": f"…{'x' * 25} the Cellar"},
        {"path": "/cellar", "around": "cellar"},
    ]
    assert list(find_matches("471", value, "")) == [{"path": "/cellar", "around": "4711"}]


@pytest.mark.slow
async def test_pages_list_the_exact_match_first_and_every_other_key_once(tmp_path, monkeypatch):
    monkeypatch.setattr(search, "DOCUMENTS_PER_PAGE", 2)
    async with boards(tmp_path) as node:
        finder = finder_of(node.routes)

        async def keys(prefix):
            found = []
            token = ""
            while not found or token:
                page = await finder.page(node.routes[0], SPACE, prefix, token)
                found += [each["key"] for each in page["documents"]]
                token = page["token"]
            return found

        for prefix in ("user", "team", "room"):  # in different shards
            others = [f"{prefix}{suffix}" for suffix in " 01234567"]
            await asyncio.gather(*(node.rename(key, "") for key in (prefix, *others)))
            first, *rest = await keys(prefix)
            assert (first, sorted(rest)) == (prefix, others)

        await node.erase("room")
        assert sorted(await keys("room")) == others
