"""Tests the commands that read a history in which attempts to create the document have failed."""

from __future__ import annotations

import asyncio
from functools import partial
from unittest.mock import patch

import pytest

from cluster.errors import ClusterError
from cluster.node.assembly import core
from tests.cli.operated_node import operated_node

pytestmark = pytest.mark.slow

CODE = """
from moot import Command, Document, Principal, Refused, field, on, read

class Room(Document, on_missing="create"):
    count: int = field.public(0)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.authority == "acme"

    @on.construct
    def begin(self, ctx: Command, divisor: int = 1) -> None:
        if divisor < 0:
            raise Refused("the divisor is negative")
        self.count = 0 // divisor

    @on.delete
    def may_delete(self, ctx: Command) -> bool:
        return True

    @on.message
    def add(self, ctx: Command) -> None:
        self.count += 1
"""
PASTS = {
    "new": [],
    "deleted": ["doc create {}", "doc delete {}"],
    "erased": ["doc create {}", "doc erase {} --reason r"],
    "without-history": ["doc create {}", "doc delete {}", "doc erase {} --history --reason r"],
}
"""The commands that each key has received before the failed creations."""


async def fail_to_create(node, key):
    with pytest.raises(ClusterError):
        await node.stranger.send("rooms", key, "add")
    for divisor in (-1, 0):
        with pytest.raises(ClusterError):
            await node.member.create("rooms", key, {"divisor": divisor})


async def check_commands(node, key):
    """Create a document after failed attempts, and run each command that reads its history. Returns the replay's verdict."""
    name = f"rooms/{key}"
    await fail_to_create(node, key)
    absent = await node.moment()
    await node.member.create("rooms", key)
    await node.member.send("rooms", key, "add")
    await node.member.send("rooms", key, "add")

    assert [row["position"]["index"] for row in (await node.json(f"doc log {name}"))["commands"]] == [1, 2, 3]
    assert (await node.json(f"doc show {name} --at 2"))["value"] == {"count": 1}
    assert (await node.json(f"doc diff {name} --from 1"))["patch"] == [{"op": "replace", "path": "/count", "value": 2}]
    assert (await node.json(f"space restore rooms --key {key} --at {absent} --reason r"))["skipped"] == 1
    await node.json(f"doc fork {name} --at 2 --to {name}-copy")
    await node.json(f"doc repair {name} --back-to 2 --reason r")
    for each in (key, f"{key}-copy"):
        assert (await node.member.read("rooms", each)).value == {"count": 1}

    await node.json(f"doc log {name} --export history.json --force")
    verdict = await node.json(f"doc replay {name}")
    assert verdict["equal"]
    assert await node.json("doc replay history.json") == verdict
    return verdict


async def test_history_commands_work_after_failed_creations(tmp_path):
    (tmp_path / "room.py").write_text(CODE)
    async with operated_node(tmp_path) as node:
        await node.json("space deploy rooms room.py")
        for key, commands in PASTS.items():
            for words in commands:
                await node.json(words.format(f"rooms/{key}") + " --as ann@acme")
            verdict = await check_commands(node, key)
            assert (verdict["chain"] == "verified") == (key in ("new", "deleted")), "only an erasure breaks the chain"
        assert (await node.json("space deploy rooms room.py --check"))["not_compared"] == {}
        assert (await node.json("space restore-fields rooms"))["left_out"] == {}


async def test_a_history_replays_if_a_purge_has_raised_its_first_epoch(tmp_path):
    (tmp_path / "room.py").write_text(CODE)
    with patch.object(core, "CoreConfig", partial(core.CoreConfig, tombstones_kept_ms=100)):
        async with operated_node(tmp_path) as node:
            await node.json("space deploy rooms room.py")
            await node.member.create("rooms", "one")
            await node.json("doc erase rooms/one --reason r")
            async with asyncio.timeout(60):
                while (await node.moot("doc log rooms/one")).code == 0:
                    pass

            assert (await check_commands(node, "one"))["chain"] == "verified"
            assert (await node.json("doc log rooms/one"))["commands"][0]["position"]["epoch"] > 1
