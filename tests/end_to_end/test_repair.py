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
from tests.cli.terminal import called
from tests.end_to_end.clusters import moot_prints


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
