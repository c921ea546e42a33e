"""Tests for deployments that drop stored fields in a real cluster, and for restoring the dropped values."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.client import connect
from cluster.errors import ConsentRequired, Unavailable
from cluster.node.admin.leader_messages import FIND_HELD
from cluster.node.admin.spaces import searches
from cluster.shard import removed_fields
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.code.deployments import Plan
from cluster.tools.rpc.consent import consenting
from tests.cli.companion import called_apart
from tests.node.admin.field_versions import FIRST, RENAMED, code, files
from tests.node.membership.founding import a_cluster, comes

KEEPING = code(3, "label", "headline", "name", "title")


@pytest.mark.slow
async def test_a_deployment_that_drops_stored_data_needs_confirmation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with (
        a_cluster(tmp_path, placement="off") as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):

        async def deploy(source: str, **more: object) -> list[str]:
            return list((await client.admin("DeploySpace", space="notes", files=files(source), **more)).fields_dropped)

        await deploy(FIRST)
        await client.send("notes", "empty", "touch")
        assert await deploy(RENAMED, check_only=True) == [], "no document holds anything"
        monkeypatch.setattr(removed_fields.FieldValueScan, "advance", Mock(side_effect=Unavailable("no leader")))
        assert await deploy(RENAMED, check_only=True) == ["name", "Item.title"], "what cannot be checked needs confirmation"
        with pytest.raises(ConsentRequired, match=r"could not be checked for values in it \(a shard is unavailable\)"):
            await deploy(RENAMED)
        monkeypatch.undo()
        await client.send("notes", "a", "add", {"text": "precious"})
        with pytest.raises(ConsentRequired, match='write was="name" on label') as refused:
            await deploy(RENAMED)
        assert len(refused.value.message.splitlines()) == 3
        only_empty = {"plan": {"keys": ["empty"]}}
        assert await deploy(RENAMED, **only_empty) == [], "this document holds nothing"
        with pytest.raises(ConsentRequired, match=r"Item\.title was removed") as refused:
            await deploy(RENAMED, drop_fields=True, force=True)
        assert (await client.read("notes", "a")).value["name"] == "precious"
        assert await deploy(RENAMED, consent=refused.value.details["digest"]) == ["name", "Item.title"]
        assert await deploy(RENAMED) == [], "it is deployed already"
        assert (await client.read("notes", "a")).value["label"] == ""
        await client.send("notes", "a", "add", {"text": "precious"})
        await deploy(code(3, "topic", "line", "label", "headline") + "    extra: int = 0\n", **only_empty)
        assert await deploy(code(4, "name", "title"), check_only=True) == ["topic", "Item.line"], "a has yet to be renamed"


@pytest.mark.slow
async def test_dropped_values_come_back_from_the_history_unless_there_are_newer_ones(tmp_path: Path) -> None:
    async with (
        a_cluster(tmp_path, placement="off") as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):
        address = f"127.0.0.1:{node.config.client_port}"

        async def restored(space: str = "notes") -> dict[str, object]:
            done = await called_apart("space", "restore-fields", space, "--json", "--address", address, cwd=tmp_path)
            assert done.code == bool(done.json["left_out"]), done.err
            return {name: done.json[name] for name in ("documents", "left_out")}

        async def texts(key: str, name: str, item: str) -> tuple[str, list[str], list[str]]:
            value = (await client.read("notes", key)).value
            rows = [row[item] for row in value["items"].values()]
            return value[name], rows, [row[item] for row in value["listed"]]

        await client.admin("DeploySpace", space="notes", files=files(FIRST))
        for key in ("a", "b", "unused"):
            await client.send("notes", key, "add", {"text": f"{key} 1"})
            await client.send("notes", key, "add", {"text": f"{key} 2"})
        await consenting(client.admin, "DeploySpace", space="notes", files=files(RENAMED))
        assert await texts("a", "label", "headline") == ("", ["", ""], ["", ""])
        await client.send("notes", "b", "add", {"text": "newer"})

        await consenting(client.admin, "RollbackSpace", space="notes")
        assert await texts("a", "name", "title") == ("", ["", ""], ["", ""])
        changed = {"b": "/listed changed since, and keeps its elements"}
        assert await restored() == {"documents": 2, "left_out": changed}
        assert await texts("a", "name", "title") == ("a 2", ["a 1", "a 2"], ["a 1", "a 2"])
        assert await texts("unused", "name", "title") == ("unused 2", ["unused 1", "unused 2"], ["unused 1", "unused 2"])

        await consenting(client.admin, "DeploySpace", space="notes", files=files(RENAMED))
        await client.read("notes", "a")
        await client.send("notes", "b", "add", {"text": "newest"})
        await client.admin("DeploySpace", space="notes", files=files(KEEPING))
        assert await restored() == {"documents": 3, "left_out": changed}, "the rollback dropped `newer` from the list"
        assert await texts("a", "label", "headline") == ("a 2", ["a 1", "a 2"], ["a 1", "a 2"])
        label, rows, listed = await texts("b", "label", "headline")
        assert (label, rows[:2], rows[-1], listed) == ("newest", ["b 1", "b 2"], "newest", ["", "", "", "newest"])
        assert rows[2] == "newer"
        assert (await restored())["documents"] == 0, "a repetition changes nothing"


async def test_a_node_that_is_unaware_of_a_split_misses_nothing_in_the_new_shard(tmp_path: Path) -> None:
    async with (
        a_cluster(tmp_path, placement="off") as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):
        await client.admin("DeploySpace", space="notes", files=files(FIRST))
        await client.send("notes", "a", "add", {"text": "precious"})
        before, at = node.core.routing.map, key_hash("notes", "a")
        (shard,) = (each.shard for each in before.shards if each.start <= at < each.end)
        await client.admin("SplitShard", shard_id=shard, at=at)
        await comes(lambda: len(node.core.routing.map.shards) > len(before.shards))
        await client.read("notes", "a")

        async def run_long(work: Any) -> Any:
            return node.loop.run_long(work)

        async def call(method: Any, _shard: int, request: Any) -> Any:
            answer: Any = searches.find_held_as_leader if method is FIND_HELD else searches.find_pending_as_leader
            return await answer(cast(Any, SimpleNamespace(core=node.core, code=SimpleNamespace(run_long=run_long))), request)

        behind: Any = SimpleNamespace(
            core=SimpleNamespace(routing=SimpleNamespace(map=before)), leaders=SimpleNamespace(call=call)
        )
        with pytest.raises(Unavailable, match="was just split"):
            await searches.find_held(behind, node.core.metadata.space("notes"), ["name"], Plan())
        with pytest.raises(Unavailable, match="was just split"):
            await searches.find_pending(behind, "notes", frozenset({"remind"}))
        behind.core.routing.map = node.core.routing.map
        assert await searches.find_pending(behind, "notes", frozenset({"remind"})) == frozenset()
        known = node.core.metadata.space("notes")
        assert await searches.find_held(behind, known, ["label"], Plan()) == []
        newer = replace(known, deployments=known.deployments + 1)
        with pytest.raises(Unavailable, match="latest deployment"):  # the leader may have missed a rename
            await searches.find_held(behind, newer, ["label"], Plan())
