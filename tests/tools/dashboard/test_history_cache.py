"""Tests that the dashboard follows a document's history, and keeps nothing that has been erased."""

import asyncio
import json

import pytest

from cluster.errors import HistoryTrimmed, InvalidRequest, UnknownDocument
from cluster.ids import DocumentId, Principal
from cluster.tools.dashboard import history_cache
from cluster.tools.dashboard.history_cache import HistoryCache
from cluster.tools.dashboard.holders import Holders
from tests.node.membership.founding import comes
from tests.tools.dashboard.boards import SPACE, boards
from tests.tools.stored_document import NOTE, StoredNote

BOARD = DocumentId(SPACE, "a")


def cache_of(routes):
    return HistoryCache(Holders(lambda: routes), asyncio.Lock())


async def state(cache, target, step=None, who=None):
    return json.loads(await cache.at(target, step, who))


async def steps(cache, target, last=None):
    page = await cache.commands(target, last)
    return [each["step"] for each in page["commands"]], page["older"]


async def test_a_cached_history_is_extended_without_fetching_its_code_again():
    note = StoredNote("a")
    cache = cache_of(note.nodes.routes)
    assert (await cache.document(NOTE))["last"] == 2
    note.write("b" * 3000)
    del note.nodes.answers["n1"]["GetBundle"]
    now = await state(cache, NOTE)
    assert (now["command"]["position"], now["value"], now["changed"]) == ("1.3", {"text": "b" * 3000}, ["/text"])
    assert "b" * 3000 in now["command"]["what"], "a command can be read in full"
    assert (await state(cache, NOTE, 1))["value"] == {"text": ""}


async def test_the_history_of_another_cluster_at_the_same_address_replaces_the_cached_one():
    note = StoredNote("a")
    cache = cache_of(note.nodes.routes)
    await cache.document(NOTE)
    note.nodes.answers = StoredNote("b").nodes.answers
    assert (await state(cache, NOTE))["value"] == {"text": "b"}


async def test_a_history_that_nobody_requests_is_dropped(monkeypatch):
    monkeypatch.setattr(history_cache, "KEPT_S", 0)
    cache = cache_of(StoredNote("a").nodes.routes)
    await cache.document(NOTE)
    assert NOTE in cache._kept
    await comes(lambda: not cache._kept)


@pytest.mark.slow
async def test_no_request_returns_what_has_been_erased(tmp_path):
    async with boards(tmp_path) as node:
        cache = cache_of(node.routes)
        requests = (
            lambda: cache.commands(BOARD, None),
            lambda: cache.why(BOARD, "/title", 50),
            lambda: state(cache, BOARD),
        )
        for request in requests:  # each may be the first after the erasure
            await node.rename("a", "secret", "public")
            assert "secret" in json.dumps(await cache.commands(BOARD, None))
            before = await cache.document(BOARD)
            await node.erase("a", history=True)
            assert "secret" not in json.dumps(await request())

            about = await cache.document(BOARD)
            now = await state(cache, BOARD)
            assert (about["erased_at"], about["last"]) == (about["position"], 0)
            assert about["origin"] != before["origin"], "open pages drop their copies"
            assert (now["value"]["title"], now["command"]["what"]) == ("public", "erase: asked")
            assert await steps(cache, BOARD) == ([0], None)

        await node.rename("a", "secret")
        await node.client.delete(*BOARD)
        assert (await state(cache, BOARD))["value"] is None
        await node.client.create(*BOARD)
        assert (await state(cache, BOARD, 1))["value"]["title"] == "secret", "a deletion keeps the history"

        await node.erase("a")
        assert (await state(cache, BOARD))["value"] is None
        assert await steps(cache, BOARD) == ([0], None)
        await node.client.create(*BOARD)
        assert (await state(cache, BOARD))["value"]["title"] == ""
        assert await steps(cache, BOARD) == ([1, 0], None)
        with pytest.raises(UnknownDocument):
            await cache.document(DocumentId(SPACE, "never"))


@pytest.mark.slow
async def test_every_row_and_command_can_be_reached(tmp_path, monkeypatch):
    async with boards(tmp_path) as node:
        cache = cache_of(node.routes)
        for number in range(7):
            await node.post("a", {f"line{number}": "hello"})

        view = await state(cache, BOARD, who=Principal.parse("bob@acme"))
        assert list(view["value"]["lines"]) == [f"line{number}" for number in range(2, 7)]
        assert (view["totals"], view["computed"]) == ({"lines": 7}, ["size"])
        assert [each["position"] for each in (await cache.why(BOARD, "/lines/line3/text", 50))["causes"]] == ["1.5"]

        outsider = await state(cache, BOARD, who=Principal.parse("eve@rival"))
        assert (outsider["value"], outsider["denied"]) == (None, "the document's gate denied access to eve@rival")

        monkeypatch.setattr(history_cache, "COMMANDS_MAX", 7)
        monkeypatch.setattr(history_cache, "COMMANDS_PER_PAGE", 5)
        assert "more than 7 commands" in (await cache.document(BOARD))["why_not"]
        assert await steps(cache, BOARD) == ([8, 7, 6, 5, 4], 3)
        assert await steps(cache, BOARD, 3) == ([3, 2, 1], None)
        assert len((await state(cache, BOARD))["value"]["lines"]) == 7
        with pytest.raises(InvalidRequest, match="only the current state"):
            await state(cache, BOARD, 3)

        await node.erase("a", history=True)
        assert (await cache.document(BOARD))["why_not"] == "", "erased commands do not count"


async def test_a_long_history_lists_its_retained_commands(monkeypatch):
    monkeypatch.setattr(history_cache, "COMMANDS_MAX", 1)
    note = StoredNote("a", "b", "c")
    note.missing = {1, 2}
    read = note.nodes.answers["n1"]["ReadHistory"]
    note.nodes.answers["n1"]["ReadHistory"] = lambda request: (
        HistoryTrimmed() if request.from_index in (1, 2) else read(request)
    )
    assert await steps(cache_of(note.nodes.routes), NOTE) == ([4, 3], None)
