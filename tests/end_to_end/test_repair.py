"""Tests for repairs and forks on real nodes: viewers get the repair's patch, and the log records its author and reason."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from chaos.live.processes import LiveCluster
from cluster.errors import InvalidPatch
from cluster.foundation.command_errors import Exit
from cluster.ids import Position
from tests.cli.terminal import called
from tests.end_to_end.clusters import moot_prints


@pytest.mark.extended
async def test_a_repair_reaches_viewers_and_the_log_and_a_fork_can_undo_it(live: LiveCluster, tmp_path: Path) -> None:
    key, patch = "chat/repaired", '[{"op": "replace", "path": "/title", "value": "coffee"}]'
    async with live.client(principal="ann@acme") as ann:
        room = ann.document("chat", "repaired")
        await room.create({"title": "tea"})
        async with room.watch() as watch:
            assert (await anext(watch)).view["title"] == "tea"
            tried = await moot_prints(live, "doc", "repair", key, "--patch", patch, "--reason", "typo", "--dry-run", "--json")
            assert tried.json["patch"] == json.loads(patch)
            options = ("--reason", "typo, #12", "--expect-position", "1.1", "--as", "root@acme", "--json")
            done = await moot_prints(live, "doc", "repair", key, "--patch", patch, *options)
            assert done.code == Exit.DONE, done.err
            assert done.json["position"] == {"epoch": 1, "index": 2}
            change = await anext(watch)
            assert (change.patch, change.position.index) == (json.loads(patch), 2)
        again = await moot_prints(live, "doc", "repair", key, "--patch", patch, *options)
        assert (again.code, again.json["error"]["reason"]) == (Exit.REFUSED, "POSITION_MOVED")
        wrong: Any = {"patch": b'[{"op": "replace", "path": "/title", "value": 1}]', "reason": "wrong"}
        with pytest.raises(InvalidPatch):
            await ann.admin("RepairDocument", document={"space": "chat", "key": "repaired"}, **wrong)
        await room.send("say", {"text": "it goes on"})
    log = await moot_prints(live, "doc", "log", key)
    assert "root@acme" in log.out
    assert "repair: typo, #12" in log.out
    file = str(tmp_path / "repaired.json")
    await moot_prints(live, "doc", "log", key, "--export", file)
    assert (await moot_prints(live, "doc", "replay", key, "--json")).json["equal"], "it fetches the history itself"
    assert (await asyncio.to_thread(called, "doc", "replay", file, "--json", cwd=tmp_path)).json["equal"]
    forked = await moot_prints(live, "doc", "fork", key, "--at", "1", "--to", "chat/forked", "--json")
    assert forked.json["made"] == {"epoch": 1, "index": 2}, forked.err
    async with live.client(principal="ann@acme") as ann:
        assert (await ann.read("chat", "forked")).value["title"] == "tea"
        await ann.send("chat", "forked", "say", b'{"text":"elsewhere"}')
    copied = str(tmp_path / "forked.json")
    await moot_prints(live, "doc", "log", "chat/forked", "--export", copied)
    verdict = (await asyncio.to_thread(called, "doc", "replay", copied, "--json", cwd=tmp_path)).json
    assert (verdict["equal"], verdict["chain"], verdict["commands"]) == (True, "verified", 2)
    assert "fork: chat/repaired at 1.1" in (await moot_prints(live, "doc", "log", "chat/forked")).out
    back = ("doc", "repair", key, "--back-to", "1", "--reason", "as it was", "--json")
    tried = (await moot_prints(live, *back, "--dry-run")).json["patch"]
    assert {"op": "replace", "path": "/title", "value": "tea"} in tried
    assert (await moot_prints(live, *back)).json["operations"] == len(tried)
    async with live.client(principal="ann@acme") as ann:
        assert (await ann.read("chat", "repaired")).value["title"] == "tea"
    inspected = await live.converged("chat", "repaired", 3)
    assert len({each.record_hash for each in inspected.values()}) == 1


@pytest.mark.extended
async def test_a_restore_starts_an_epoch_and_indexes_stay_usable_across_it(live: LiveCluster) -> None:
    key = "chat/restored"

    async def prints(*words: str) -> Any:
        done = await moot_prints(live, "doc", *words, "--json")
        assert done.code == Exit.DONE, done.err
        return done.json

    async def logged(*options: str) -> str:
        return " ".join("{epoch}.{index}".format(**row["position"]) for row in (await prints("log", key, *options))["commands"])

    async with live.client(principal="ann@acme") as ann:
        room = ann.document("chat", "restored")
        await room.create({"title": "tea"})
        for text in ("one", "two"):
            await room.send("say", {"text": text})
        async with room.watch() as watch:
            await anext(watch)
            for back_to, position, texts in (("2", Position(2, 4), ["one"]), ("3", Position(3, 5), ["one", "two"])):
                await prints("repair", key, "--back-to", back_to, "--reason", "wrong")
                change = await anext(watch)
                assert (change.position, [each["text"] for each in change.view["messages"].values()]) == (position, texts)
        await room.send("say", {"text": "three"})
    assert await logged() == "1.1 1.2 1.3 2.4 3.5 3.6"
    assert await logged("--from", "3", "--limit", "2") == "1.3 2.4"
    assert await logged("--from", "5") == "3.5 3.6"
    assert await logged("--last", "4") == "1.3 2.4 3.5 3.6"
    assert await logged("--epoch", "2") == "2.4"
    assert [each["op"] for each in (await prints("diff", key, "--from", "3", "--to", "4"))["patch"]] == ["remove"]
    verdict = await prints("replay", key)
    assert (verdict["equal"], verdict["chain"]) == (True, "verified")
