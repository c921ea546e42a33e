"""Tests for a real cluster with an encrypted archive in a directory: what is archived, and how an outage is reported."""

from __future__ import annotations

import asyncio
import hashlib
from pathlib import Path
from typing import Any

import pytest

from chaos.live.load import LEDGER
from chaos.live.processes import LiveCluster, until
from cluster.foundation.access import NODE_OPERATOR
from cluster.node.archive.encryption import ArchiveKeys, KeyMissing
from cluster.node.archive.object_store import ObjectStore
from cluster.shard.archive.logs import decode_log
from cluster.shard.archive.names import FILES, LOGS
from cluster.tools.local.examples import example
from tests.cli.terminal import called
from tests.end_to_end.clusters import run_moot

FILM = hashlib.shake_128(b"film").digest(5 * 1024 * 1024)


async def test_commands_are_archived_without_blocking_and_can_be_restored(tmp_path: Path) -> None:
    folder, elsewhere = tmp_path / "disk", tmp_path / "not mounted"
    folder.mkdir()
    key_file = tmp_path / "archive.key"
    key_file.write_text("MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=\r\n")
    settings = {"archive": str(folder), "archive_every_ms": 100, "archive_key_file": str(key_file)}
    async with LiveCluster(tmp_path / "cluster", 3, shards=1, settings=settings) as live:

        async def archive() -> dict[str, Any]:
            found: dict[str, Any] = (await run_moot(live, "status")).json
            return found["archive"] | {"findings": [each for each in found["findings"] if each["about"] == "archive"]}

        async def complete() -> bool:
            await live.healthy()  # only a leader knows what the archive lacks
            lags_ms = [(await live.ask(node, "GetStatus")).archive.lag_ms for node in live.nodes]
            return not any(lags_ms) and not (await archive())["findings"]

        async def away() -> bool:
            """An upload that was running when the directory moved reports another error first."""
            found = await archive()
            return bool(found["lag_ms"] and found["findings"]) and "directory does not exist" in found["findings"][0]["text"]

        await live.deploy("ledger", LEDGER)
        await live.deploy("album", example("album"))
        async with live.client() as client:
            wall = client.document("album", "wall")
            await wall.send("write", {"text": "tea"})
            film = await wall.upload(FILM, "video/mp4")
            await wall.send("hang", {"picture": film})
        await until(complete, "the archive has everything")
        folder.rename(elsewhere)
        async with live.client() as client:
            await client.create("ledger", "a")
            await client.send("ledger", "a", "append", {"number": 4711})
        await until(away, "status says that the archive's directory does not exist, and that the archive is behind")

        elsewhere.rename(folder)

        await until(complete, "the archive has the rest, too")
        [cluster] = ObjectStore(str(folder), "").clusters()
        store = ObjectStore(str(folder), cluster, keys=ArchiveKeys.load(str(key_file)))
        parts = [piece for name in store.names(LOGS) for piece in decode_log(name, store.read(name), cluster)]
        payloads = [payload for _, runs in parts for run in runs for payload in run.payloads]
        assert any(b"4711" in payload for payload in payloads)
        for name in store.names(LOGS):
            with pytest.raises(KeyMissing):
                ObjectStore(str(folder), cluster).read(name)

        await live.kill_all()
        first = live.nodes[0]
        data = live.local.data_path(first)
        data.rename(tmp_path / "burnt")
        restored = (
            "backup",
            "restore",
            str(folder),
            str(data),
            "--node-id",
            first.node_id,
            "--key-file",
            str(key_file),
            "--json",
        )
        assert (await asyncio.to_thread(called, *restored, cwd=tmp_path)).json["missing"] == []
        live.local.start(first)
        async with live.client(first, principal=NODE_OPERATOR) as operator, live.client(first) as client:
            early = asyncio.ensure_future(client.read("ledger", "a"))
            assert "4711" in str(await operator.read("ledger", "a"))
            assert not early.done(), "users wait for the release"
            await operator.admin("ReleaseAlarms", per_second=100)
            assert "4711" in str(await early)
            assert (await client.document("album", "wall").blob(film)).data == FILM, "it comes when somebody reads it"
        store = ObjectStore(str(folder), cluster, keys=ArchiveKeys.load(str(key_file)))
        assert len(store.names(FILES)) == 1, "one node has stored it, and once"
        assert not any(FILM[:64] in path.read_bytes() for path in folder.rglob("file/*/*")), "it is encrypted"
