"""Tests for erasure on real nodes: the operator's commands, and their effect on clients, viewers and the log."""

from __future__ import annotations

import pytest

from chaos.live.processes import LiveCluster
from cluster.errors import DocumentDeleted, UnknownSpace
from cluster.examples import chat
from cluster.foundation.command_errors import Exit
from tests.end_to_end.clusters import moot_prints


async def test_erasure_removes_a_documents_history_and_then_the_document(live: LiveCluster) -> None:
    key = "chat/erased"
    async with live.client(principal="ann@acme") as ann:
        room = ann.document("chat", "erased")
        await room.create({"title": "my number is 555"})
        async with room.watch() as watch:
            await anext(watch)
            await moot_prints(
                live, "doc", "repair", key, "--patch", '[{"op": "replace", "path": "/title", "value": "-"}]', "--reason", "x"
            )
            assert (await anext(watch)).position.index == 2
            done = await moot_prints(live, "doc", "erase", key, "--history", "--reason", "#12", "--as", "root@acme", "--json")
            assert (done.code, done.json["position"]) == (Exit.DONE, {"epoch": 1, "index": 3}), done.err
            assert (await anext(watch)).position.index == 3, "viewers go on"
            await room.send("say", {"text": "still here"})
            assert (await anext(watch)).position.index == 4
            log = (await moot_prints(live, "doc", "log", key)).out
            assert "555" not in log
            assert "erase: #12" in log
            assert "root@acme" in log
            shown = await moot_prints(live, "doc", "show", key, "--json")
            assert shown.json["value"]["title"] == "-", shown.err
            gone = await moot_prints(live, "doc", "erase", key, "--reason", "all of it")
            assert "chat/erased is erased at 1.5" in gone.out
            with pytest.raises(DocumentDeleted):
                await anext(watch)
        await room.create({"title": "new"})
        assert (await room.read()).position.epoch == 2
    shown = await moot_prints(live, "doc", "show", key, "--json")
    assert shown.json["value"]["title"] == "new", shown.err
    never = await moot_prints(live, "doc", "erase", "chat/nobody", "--reason", "typo", "--json")
    assert (never.code, never.json["error"]["reason"]) == (Exit.REFUSED, "UNKNOWN_DOCUMENT")


async def test_a_space_is_deleted_only_after_confirmation(live: LiveCluster) -> None:
    await moot_prints(live, "space", "deploy", "doomed", chat.__file__)
    async with live.client(principal="ann@acme") as ann:
        room = ann.document("doomed", "lobby")
        await room.create({"title": "tea"})
        assert (await moot_prints(live, "space", "delete", "doomed")).code == Exit.REFUSED
        async with room.watch() as watch:
            await anext(watch)
            done = await moot_prints(live, "space", "delete", "doomed", "--yes", "--json")
            assert (done.json["changed"], done.json["done"]) == (True, True), done.err
            with pytest.raises(UnknownSpace):
                await anext(watch)
    assert "doomed" not in (await moot_prints(live, "space", "list")).out
