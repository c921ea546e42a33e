"""Tests for downgrading a node to a release that does not know the notes that the current code has written to its store."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path

import pytest

from chaos.live.load import LEDGER
from cluster.ids import ShardId
from cluster.node.membership.data_directory import STORE
from cluster.shard.storage import keys
from cluster.shard.storage.bundles import HASH_BYTES, BundleStore, note_named
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.rocks import RocksEngine
from tests.seeds import share
from tests.upgrade.mixed_cluster import MixedCluster, none_halted, releases_of
from tests.upgrade.release import Release, peer_releases

pytestmark = pytest.mark.slow

SHARD = ShardId(1)


@pytest.mark.parametrize("release", share(peer_releases()[::-1], 1), indirect=True, ids=lambda release: release.version)
async def test_an_earlier_release_opens_a_store_with_named_code_and_truncated_histories(
    tmp_path: Path, release: Release, code: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Those releases check each value of some ranges of keys when they start."""
    live = MixedCluster(tmp_path / "cluster", 1, shards=1)
    live.code, live.patch = code, monkeypatch
    (node,) = live.nodes
    store = live.local.data_path(node) / STORE
    async with live:
        await live.deploy_as(release.version, "ledger", LEDGER)
        async with live.client() as client:
            await client.create("ledger", "first")
        named = {(await live.inspect(node, "ledger", "first")).code_hash, bytes(HASH_BYTES)}  # one is here, one is not
        assert await asyncio.to_thread(live.local.stop, node)
        with closing(RocksEngine.open(store)) as engine:
            batch = Batch()
            for code_hash in named:
                note_named(batch, code_hash)
            CheckpointStore(engine, SHARD).put_transfer_note(batch, keys.SHARD_CUT, b"\x01")
            engine.write(batch)
            engine.sync()
        live.start_all()
        await live.healthy()
        assert await releases_of(live) == [release.version]
        async with live.client() as client:
            assert (await client.send("ledger", "first", "append", {"number": 1})).position.index == 2
        assert await none_halted(live)
        assert await asyncio.to_thread(live.local.stop, node)
    assert not live.errors(node)
    with closing(RocksEngine.open(store)) as engine:  # the next upgrade needs them again
        assert BundleStore(engine).named_hashes() == named
        assert CheckpointStore(engine, SHARD).transfer_note(keys.SHARD_CUT) is not None
